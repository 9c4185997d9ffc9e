// Stands in for the image echo-advanced of the suite's mesh tests, whose source is not in the suite's module.
//
//	client serve [--port=N]... [--grpc=N]...                   describes each request in its response
//	client URL [--method=NAME] [--count=N] [-H NAME:VALUE]...  prints responses as the suite reads them
package main

import (
	"bytes"
	"encoding/binary"
	"flag"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"strings"
	"time"
)

const (
	grpcType = "application/grpc"
	// The bytes before a gRPC message: a flag and the length.
	grpcPrefix = 5
)

func main() {
	if os.Args[1] == "serve" {
		serve(os.Args[2:])
	} else if err := call(os.Args[1], os.Args[2:]); err != nil {
		log.Fatal(err)
	}
}

func serve(arguments []string) {
	for _, argument := range arguments {
		if name, port, _ := strings.Cut(argument, "="); name == "--port" || name == "--grpc" {
			server := http.Server{Addr: ":" + port, Protocols: protocols(name == "--grpc"), Handler: http.HandlerFunc(describe)}
			go func() { log.Fatal(server.ListenAndServe()) }()
		}
	}
	for {
		time.Sleep(time.Hour)
	}
}

func protocols(isGRPC bool) *http.Protocols {
	all := new(http.Protocols)
	all.SetHTTP1(!isGRPC)
	all.SetUnencryptedHTTP2(isGRPC)
	return all
}

func describe(response http.ResponseWriter, request *http.Request) {
	io.Copy(io.Discard, request.Body)
	pod, _ := os.Hostname()
	text := fmt.Sprintf("Host=%s\nURL=%s\nMethod=%s\nHostname=%s\n", request.Host, request.RequestURI, request.Method, pod)
	text += lines("RequestHeader", request.Header)
	if request.Header.Get("Content-Type") == grpcType {
		response.Header().Set("Content-Type", grpcType)
		response.Header().Set(http.TrailerPrefix+"Grpc-Status", "0")
		response.Write(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(text))))
		// A gRPC response has no Content-Length.
		response.(http.Flusher).Flush()
	}
	io.WriteString(response, text)
}

func lines(field string, headers http.Header) (text string) {
	for name, values := range headers {
		for _, value := range values {
			text += fmt.Sprintf("%s=%s:%s\n", field, name, value)
		}
	}
	return text
}

func call(url string, arguments []string) error {
	method, count := flag.String("method", "GET", "the method"), flag.Int("count", 1, "the number of requests")
	headers := http.Header{}
	flag.Func("H", "a header", func(line string) error {
		name, value, _ := strings.Cut(line, ":")
		headers.Add(name, value)
		return nil
	})
	flag.CommandLine.Parse(arguments)
	var message []byte
	host, isGRPC := strings.CutPrefix(url, "grpc://")
	if isGRPC {
		url, *method, message = "http://"+host+"/proto.EchoTestService/Echo", "POST", make([]byte, grpcPrefix)
		headers.Set("Content-Type", grpcType)
		headers.Set("Te", "trailers")
	}
	transport := http.Transport{Protocols: protocols(isGRPC), ResponseHeaderTimeout: 15 * time.Second}
	for range *count {
		request, err := http.NewRequest(*method, url, bytes.NewReader(message))
		if err != nil {
			return err
		}
		request.Header, request.Host = headers, headers.Get("Host")
		response, err := transport.RoundTrip(request)
		if err != nil {
			return err
		}
		body, err := io.ReadAll(response.Body)
		if err != nil {
			return err
		}
		if isGRPC && response.Trailer.Get("Grpc-Status") != "0" {
			return fmt.Errorf("the gRPC call failed: %v %v", response.Header, response.Trailer)
		}
		fmt.Printf("StatusCode=%d\n%s%s\n\n", response.StatusCode, lines("ResponseHeader", response.Header), body[len(message):])
	}
	return nil
}
