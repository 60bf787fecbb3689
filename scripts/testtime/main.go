// Command testtime shows where a run of the Go tests spends its time. scripts/gotest.sh uses it.
//
//	go test -json -exec 'testtime measure' PACKAGE... | testtime report [-v]
//
// "measure" runs one test binary and prints its CPU time. "report" prints what go test prints
// without -json, followed by the most expensive packages and the slowest tests. Go does not
// cache results with -exec, so a cached run omits it and has no CPU times.
package main

import (
	"errors"
	"fmt"
	"os"
	"slices"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "testtime:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	switch {
	case len(args) >= 2 && args[0] == "measure":
		return measure(os.Stdout, args[1], args[2:])
	case slices.Equal(args, []string{"report"}):
		return report(os.Stdin, os.Stdout, failuresOnly)
	case slices.Equal(args, []string{"report", "-v"}):
		return report(os.Stdin, os.Stdout, allOutput)
	default:
		return errors.New("usage: testtime measure PROGRAM [ARG...], or testtime report [-v]")
	}
}
