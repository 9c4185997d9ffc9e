// Writes each field of each kind of config entry with Consul's Go client, reads the entry, and writes it back. The fields
// come from the client's types. Usage: entries HOST:PORT CERTIFICATE KEY
package main

import (
	"encoding/json"
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/consul/api"
	"weft.example/clients/expect"
)

var entries *api.ConfigEntries

func main() {
	client, err := api.NewClient(&api.Config{Address: os.Args[1]})
	expect.Done("client", err)
	entries = client.ConfigEntries()
	blocks["InlineCertificateConfigEntry"] = []string{text(map[string]string{"Certificate": file(os.Args[2]), "PrivateKey": file(os.Args[3])})}
	passed, refused, faults := 0, 0, []string{}
	for _, kind := range kinds {
		for _, document := range preconditions {
			entry, err := api.DecodeConfigEntryFromJSON([]byte(document))
			expect.Done(document, err)
			_, _, err = entries.Set(entry, nil)
			expect.Done(document, err)
		}
		for _, path := range fields(reflect.TypeOf(newEntry(kind)), nil) {
			name := kind + " " + strings.Join(path, ".")
			switch isTaken, err := check(kind, path); {
			case isTaken == unsupported.MatchString(name) || isTaken && err != nil:
				faults = append(faults, fmt.Sprintf("%s: taken: %t, %v", name, isTaken, err))
			case isTaken:
				passed++
			default:
				refused++
			}
		}
		_, err := entries.Delete(kind, newEntry(kind).GetName(), nil)
		expect.Done("delete "+kind, err)
	}
	if len(faults) > 0 {
		expect.Fail("fields", strings.Join(faults, "\n"))
	}
	fmt.Printf("Go client: %d fields of config entries passed, %d are refused\n", passed, refused)
}

// check tries the samples that have a field until the agent takes one.
func check(kind string, path []string) (isTaken bool, err error) {
	for choice := 0; ; choice++ {
		written := newEntry(kind)
		if fill(reflect.ValueOf(written), path, choice) > 0 {
			return false, err
		}
		if _, _, refusal := entries.Set(written, nil); refusal == nil {
			return true, readBack(written)
		} else if err == nil {
			err = refusal
		}
	}
}

// readBack compares an entry as Terraform's provider does, and then writes what it has read.
func readBack(written api.ConfigEntry) error {
	read, _, err := entries.Get(written.GetKind(), written.GetName(), nil)
	if err != nil {
		return err
	}
	if content(read) != content(written) {
		return fmt.Errorf("\n  wrote %s\n  read  %s", content(written), content(read))
	}
	if _, _, err = entries.Set(read, nil); err != nil {
		return err
	}
	listed, _, err := entries.List(read.GetKind(), nil)
	if err == nil && !slices.ContainsFunc(listed, func(one api.ConfigEntry) bool { return one.GetModifyIndex() == read.GetModifyIndex() }) {
		return fmt.Errorf("writing it back has changed %s", content(read))
	}
	return err
}

func content(entry api.ConfigEntry) string {
	var document map[string]any
	expect.Done("decode", json.Unmarshal([]byte(text(entry)), &document))
	for name := range document {
		if notWritten.MatchString(name) || name == "PrivateKey" && entry.GetKind() == api.InlineCertificate {
			delete(document, name)
		}
	}
	return text(document)
}

// block is the struct that a field holds, also in a pointer, list or map; nil for other fields.
func block(of reflect.Type) reflect.Type {
	switch of.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Map:
		return block(of.Elem())
	case reflect.Struct:
		return of
	}
	return nil
}

// fields lists the paths of all fields that are no blocks.
func fields(of reflect.Type, path []string) (all [][]string) {
	if block(of) == nil {
		return [][]string{path}
	}
	for _, field := range reflect.VisibleFields(block(of)) {
		if !notWritten.MatchString(field.Name) {
			all = append(all, fields(field.Type, slices.Concat(path, []string{field.Name}))...)
		}
	}
	return all
}

// fill sets the field at a path, and gives each block on the way one of its samples. The digits of choice select the
// samples, and the rest of it is returned.
func fill(value reflect.Value, path []string, choice int) int {
	switch value.Kind() {
	case reflect.Pointer:
		if value.IsNil() {
			value.Set(reflect.New(value.Type().Elem()))
		}
		return fill(value.Elem(), path, choice)
	case reflect.Slice:
		value.Set(reflect.MakeSlice(value.Type(), 1, 1))
		return fill(value.Index(0), path, choice)
	case reflect.Map:
		item := reflect.New(value.Type().Elem())
		choice = fill(item, path, choice)
		value.Set(reflect.MakeMap(value.Type()))
		value.SetMapIndex(reflect.ValueOf("v1"), item.Elem())
		return choice
	}
	if samples := blocks[value.Type().Name()]; samples != nil {
		decode(samples[choice%len(samples)], value)
		choice /= len(samples)
	}
	field := value.FieldByName(path[0])
	if len(path) > 1 {
		return fill(field, path[1:], choice)
	}
	if field.IsZero() {
		decode(sample(path[0], field.Type()), field)
	}
	return choice
}

func sample(name string, of reflect.Type) string {
	for suffix, value := range values {
		if strings.HasSuffix(name, suffix) {
			return value
		}
	}
	switch {
	case of.Kind() == reflect.Pointer:
		return sample(name, of.Elem())
	case of.Kind() == reflect.Slice:
		return "[" + sample(name, of.Elem()) + "]"
	case of.Kind() == reflect.Map:
		return `{"x-a": "b"}`
	case of.Kind() == reflect.Bool:
		return "true"
	case of.Kind() == reflect.String && strings.Contains(name, "Path"):
		return `"/other"`
	case of.Kind() == reflect.String:
		return `"other"`
	case of == reflect.TypeFor[time.Duration]():
		return "7000000000"
	}
	return "70"
}

func newEntry(kind string) api.ConfigEntry {
	entry, err := api.MakeConfigEntry(kind, "subject")
	expect.Done(kind, err)
	if samples := blocks[reflect.TypeOf(entry).Elem().Name()]; kind == api.ProxyDefaults || kind == api.ExportedServices {
		decode(samples[0], reflect.ValueOf(entry).Elem())
	}
	return entry
}

func decode(document string, into reflect.Value) {
	expect.Done(document, json.Unmarshal([]byte(document), into.Addr().Interface()))
}

func text(value any) string {
	encoded, err := json.Marshal(value)
	expect.Done("encode", err)
	return string(encoded)
}

func file(path string) string {
	bytes, err := os.ReadFile(path)
	expect.Done(path, err)
	return string(bytes)
}
