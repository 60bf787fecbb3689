package document

// This file builds the errors for values that a script could execute as code. Keep them short:
// a run stores only 250 bytes of its failure reason.

import (
	"fmt"
	"slices"
	"strings"
)

// placeError reports an untrusted value at a position where it could be executed.
type placeError struct{ what, where string }

func (e *placeError) Error() string {
	return fmt.Sprintf("%s comes from a host, an event or stored data, and cannot be %s", e.what, withAdvice(e.where))
}

func untrustedAt(what, where string) error { return &placeError{what, where} }

func specialAt(what, where string) error {
	return fmt.Errorf("%s contains special characters, and it is %s; or use only letters, digits and %s",
		what, withAdvice(where), strings.ReplaceAll(safePunctuation, " ", ""))
}

// withAdvice replaces the explanation in a shell context's description with a suggested fix.
func withAdvice(where string) string {
	place, _, _ := strings.Cut(where, ", wh") // the explanation starts with "where" or "which"
	name, isArgument := strings.CutPrefix(place, "in an argument of ")
	name = program(name)

	advice := "pass it as an argument to a fixed command"
	switch {
	case place == asCommand:
		advice = "choose between fixed commands with aws:branch"
	case place == "in single quotes":
		advice = "use double quotes"
	case place == "after a backslash":
		advice = "remove or double the backslash"
	case strings.HasSuffix(place, "quoted delimiter"):
		advice = "remove the delimiter's quotes"
	case place == "in a numeric comparison", where == inArithmetic:
		advice = `use single brackets, as in [ "VALUE" -gt 5 ], or expr`
	case strings.HasPrefix(place, "in a script for "):
		advice = "pass it in the environment of Fleet-RunShellScript"
	case strings.HasPrefix(place, "in a script that "):
		return where
	case !isArgument:
	case slices.Contains(shells, name):
		advice = "write " + name + ` -c 'echo "$1"' _ "VALUE"`
	case name == "su", name == "runuser":
		advice = `use RunAs, or sudo -u USER COMMAND "VALUE"`
	case name == "ssh":
		advice = "run the step on that host instead"
	case strings.HasSuffix(name, "awk"):
		advice = `write awk -v name="VALUE" 'PROGRAM'`
	case slices.Contains([]string{"python", "perl", "ruby", "node", "php", "pwsh"}, name):
		advice = `export NAME="VALUE", and read it in the program`
	}
	return place + ": " + advice
}
