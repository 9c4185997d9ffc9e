// Package expect has assertions for the client checks. The first one that fails ends the program.
package expect

import (
	"fmt"
	"os"
	"reflect"
	"time"
)

// Fail prints an error and exits with code 1.
func Fail(what string, found any) {
	fmt.Fprintf(os.Stderr, "%s: %s: %v\n", os.Args[0], what, found)
	os.Exit(1)
}

// Done fails if err is not nil.
func Done(what string, err error) {
	if err != nil {
		Fail(what, err)
	}
}

// Same fails if the values differ.
func Same(what string, found, wanted any) {
	if !reflect.DeepEqual(found, wanted) {
		Fail(what, fmt.Sprintf("expected %#v, found %#v", wanted, found))
	}
}

// Until waits up to 30 s for a condition.
func Until(what string, holds func() bool) {
	for begun := time.Now(); !holds(); time.Sleep(50 * time.Millisecond) {
		if time.Since(begun) > 30*time.Second {
			Fail(what, "not within 30 s")
		}
	}
}
