// Package unsealed finds and redacts the input that clients up to release 0.6.0 put into a command's
// parameters in clear: stdin, and the values of --env. The log and the audit trail cannot be rewritten,
// so readers get redacted copies. The same applies to a document's parameter that is a literal password.
package unsealed

import (
	"maps"
	"slices"
	"strings"

	"fleet/node/fleet"
)

const (
	scriptParameter      = "commands"
	environmentParameter = "environment"
)

// Parameters that exist only in copies for readers. No document declares them, so a client that does
// not know them cannot send such a copy as a new command.
const (
	// RedactedParameter lists what was redacted: Stdin, and the names of variables.
	RedactedParameter = "FleetRedacted"

	// ShownParameter lists the same for a reader who may see the values.
	ShownParameter = "FleetUnsealed"
)

// Stdin stands for a command's standard input among the names of its variables.
const Stdin = "stdin"

// PlainMarker declares that no variable of a command is a secret. Without it, the value of "--env NAME"
// cannot be told from one that was typed.
//
// A command has it among the values of fleet.ValuesMarker. Hosts and roles of release 0.6.0 accept that
// parameter with any value, and would refuse a new one. A rollout has it as the description of its window.
const PlainMarker = "PlainEnvironment"

// MarkPlain adds PlainMarker to the bound parameters of a command that has variables.
func MarkPlain(document string, parameters map[string][]string) {
	if hasUnmarkedVariables(document, parameters) {
		parameters[fleet.ValuesMarker] = append(slices.Clip(parameters[fleet.ValuesMarker]), PlainMarker)
	}
}

// Unmark reverses MarkPlain.
func Unmark(parameters map[string][]string) {
	others := slices.DeleteFunc(slices.Clone(parameters[fleet.ValuesMarker]), func(v string) bool { return v == PlainMarker })
	delete(parameters, fleet.ValuesMarker)
	if len(others) > 0 {
		parameters[fleet.ValuesMarker] = others
	}
}

func hasUnmarkedVariables(document string, parameters map[string][]string) bool {
	hasVariables := document == fleet.ScriptDocument && len(parameters[environmentParameter]) > 0
	return hasVariables && !slices.Contains(parameters[fleet.ValuesMarker], PlainMarker)
}

// Redact returns a command's parameters with sizes in place of its unsealed input, and whether there
// was any. It does not modify parameters.
func Redact(document string, parameters map[string][]string) (_ map[string][]string, found bool) {
	var names []string
	redacted := maps.Clone(parameters)
	if script, found := redactStdin(parameters[scriptParameter]); found {
		redacted[scriptParameter] = script
		names = append(names, Stdin)
	}
	if hasUnmarkedVariables(document, parameters) {
		variables, redactedNames := redactVariables(parameters[environmentParameter])
		redacted[environmentParameter] = variables
		names = append(names, redactedNames...)
	}
	for _, name := range slices.Sorted(maps.Keys(parameters)) {
		if value := strings.Join(parameters[name], "\n"); isPassword(name, value) {
			redacted[name] = []string{placeholder(len(value), false)}
			names = append(names, name)
		}
	}

	if len(names) == 0 {
		return parameters, false
	}
	redacted[RedactedParameter] = names
	return redacted, true
}
