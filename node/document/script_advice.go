package document

// This file builds the errors for values that a script could execute as code. Keep them short:
// a run stores only 250 bytes of its failure reason.

import (
	"fmt"
	"slices"
	"strings"
)

// placeError reports an untrusted value at a position where it could be executed.
type placeError struct {
	what  string // names the value, such as "{{ Name }}"
	where string // describes its position in the script; see withAdvice
}

func (e *placeError) Error() string {
	return fmt.Sprintf("%s comes from a host, an event or stored data, and cannot be %s", e.what, withAdvice(e.where))
}

func errUntrustedValue(what, where string) error { return &placeError{what, where} }

// errSpecialCharacters returns the error for a trusted value that is unsafe only because of its special characters.
func errSpecialCharacters(what, where string) error {
	return fmt.Errorf("%s contains special characters, and it is %s; or use only letters, digits and %s",
		what, withAdvice(where), strings.ReplaceAll(safePunctuation, " ", ""))
}

// defaultAdvice applies if there is no more specific fix.
const defaultAdvice = "pass it as an argument to a fixed command"

// withAdvice adds a suggested fix to the description of a position in a script. The descriptions
// come from shell*.go and script_*.go. Each names a place, and may go on with an explanation that
// starts with ", where" or ", which". To save space, the fix replaces the explanation:
//
//	before: in single quotes, where the shell does not expand variables
//	after:  in single quotes: use double quotes
func withAdvice(where string) string {
	const explanationStart = ", wh"
	place, _, _ := strings.Cut(where, explanationStart)
	command, isArgument := strings.CutPrefix(place, inArgumentOf)

	advice := defaultAdvice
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
	case strings.HasPrefix(place, inScriptFor):
		advice = "pass it in the environment of Fleet-RunShellScript"
	case strings.HasPrefix(place, "in a script that "):
		return where // the script is too large or cannot be parsed, so moving the value would not help
	case isArgument:
		advice = argumentAdvice(program(command))
	}
	return place + ": " + advice
}

// argumentAdvice explains how to pass a value as data to a program that runs its arguments as code.
func argumentAdvice(name string) string {
	switch {
	case slices.Contains(shells, name):
		return "write " + name + ` -c 'echo "$1"' _ "VALUE"`
	case name == "su", name == "runuser":
		return `use RunAs, or sudo -u USER COMMAND "VALUE"`
	case name == "ssh":
		return "run the step on that host instead"
	case strings.HasSuffix(name, "awk"):
		return `write awk -v name="VALUE" 'PROGRAM'`
	case slices.Contains([]string{"python", "perl", "ruby", "node", "php", "pwsh"}, name):
		return `export NAME="VALUE", and read it in the program`
	}
	return defaultAdvice
}
