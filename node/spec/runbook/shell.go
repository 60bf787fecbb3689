package runbook

// This file resolves references in the "commands" parameter of the built-in script documents.

import (
	"slices"
	"strings"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
)

func isScriptDocument(reference string) bool {
	name, _ := fleet.CutSelector(reference)
	return name == awsShellScript || name == awsPowerShell || name == fleetShellScript
}

// shellCommand sets the task's "commands" and "environment" parameters. The other parameters
// must already be set. If a value must be passed in an environment variable, it switches the
// task to fleetShellScript, which supports that.
func (e *evaluator) shellCommand(parameters map[string]any, task *fleet.WindowTask) {
	name, _ := fleet.CutSelector(task.Document)
	script := document.Script{
		PowerShell: name == awsPowerShell || slices.Equal(task.Parameters["shell"], []string{"powershell"}),
		Tracking:   e.tracking,
	}

	var environment []string
	e.input = "Parameters: environment"
	for _, item := range e.items(parameters["environment"]) {
		texts, origin := e.texts(item)
		environment = append(environment, texts...)
		if origin != fleet.FromPerson {
			script.Untrusted = append(script.Untrusted, e.variableName(item))
		}
	}

	e.input = "Parameters: commands"
	script.Lines = e.scriptLines(parameters["commands"])
	if e.err != nil {
		return
	}
	lines, variables, err := script.Compose()
	if err != nil {
		e.check(err)
		return
	}
	if slices.ContainsFunc(variables, storedReference.MatchString) {
		e.check(errAddsReference)
	}

	task.Parameters["commands"] = lines
	if len(environment)+len(variables) > 0 {
		task.Parameters["environment"] = append(environment, variables...)
	}
	if len(variables) == 0 || name == fleetShellScript {
		return
	}

	task.Document = fleetShellScript + strings.TrimPrefix(task.Document, name)
	if script.PowerShell {
		task.Parameters["shell"] = []string{"powershell"}
	} else if !strings.HasPrefix(lines[0], "#!") {
		task.Parameters["shell"] = []string{"sh"}
	}
}

var variableAssignment = lazyregexp.New(`^(\w+)=`)

// variableName returns the NAME of NAME=VALUE, which a person must have written.
func (e *evaluator) variableName(item any) string {
	text, _ := item.(string)
	segments := e.split(text)
	firstUntrusted := slices.IndexFunc(segments, func(s segment) bool { return s.Origin != fleet.FromPerson })
	if firstUntrusted >= 0 {
		trustedPrefix := joinSegments(segments[:firstUntrusted])
		if m := variableAssignment.FindStringSubmatch(toText(trustedPrefix.Data)); m != nil {
			return m[1]
		}
	}
	e.fail("a value from a host, an event or stored data cannot name a variable: write NAME={{ reference }}")
	return ""
}

// scriptLines splits each item of the "commands" input into literal text and referenced
// values. A reference to a list must have the origin FromPerson, and is joined into one
// multi-line value.
func (e *evaluator) scriptLines(input any) (lines [][]document.ScriptPart) {
	switch input := input.(type) {
	case []any:
		for _, item := range input {
			lines = append(lines, e.scriptLines(item)...)
		}
	case string:
		segments := e.split(input)
		v, _ := wholeValue(segments)
		_, isList := v.Data.([]any)
		var line []document.ScriptPart
		for _, s := range segments {
			if isList && s.name != "" {
				e.requirePerson(s.Origin)
				s.Data = strings.Join(s.Texts(), "\n")
			}
			line = append(line, document.ScriptPart{Text: toText(s.Data), Name: s.name, Untrusted: s.Origin != fleet.FromPerson})
		}
		lines = append(lines, line)
	case map[string]any:
		e.fail("expected a line of the script, got a map: put quotes around a line that contains a colon and a space")
	default:
		v := e.value(input)
		e.requirePerson(v.Origin)
		for _, line := range v.Texts() {
			lines = append(lines, []document.ScriptPart{{Text: line}})
		}
	}
	return lines
}

// CheckScript rejects a step whose script would be refused whatever its references resolve to.
// origin returns the most trusted origin that a reference can have.
func (s *Step) CheckScript(origin func(reference string) Origin) error {
	return s.checkScript(func(name string) (Value, error) { return Value{"x", origin(name)}, nil })
}

func (s *Step) checkScript(scope Scope) error {
	// Runbooks that release 0.4.0 stored must still parse. The stricter check applies when a step is bound.
	e := &evaluator{scope: scope, tracking: document.TrackDirect}
	if s.Action == ActionScript {
		e.handlerSource(s)
		return e.err
	}

	name, _ := s.Inputs["DocumentName"].(string)
	name = document.NameOf(name)
	parameters, _ := s.Inputs["Parameters"].(map[string]any)
	shell := Value{Data: parameters["shell"]}.Texts()
	runsScript := s.Action == ActionCommand && isScriptDocument(name) && parameters["commands"] != nil

	// The shell determines how the script is parsed, so it must be known.
	if runsScript && !placeholder.MatchString(toJSON(shell)) {
		e.shellCommand(parameters, &fleet.WindowTask{Document: name, Parameters: map[string][]string{"shell": shell}})
	}
	return e.err
}
