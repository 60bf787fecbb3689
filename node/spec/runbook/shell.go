package runbook

// This file resolves references in the "commands" parameter of the built-in script documents.
//
// Pasting a value into a script would let it run as code. So each line is split into the author's
// text and the referenced values, and document.Script.Compose decides which values can be inserted
// and which must be passed in environment variables. A value is trusted only if its origin is
// FromPerson: the runbook's author, or the person who started the run.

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

// buildShellCommand sets the task's "commands" and "environment" parameters. The other parameters
// must already be set. If a value must be passed in an environment variable, it switches the
// task to fleetShellScript, which supports that.
func (e *evaluator) buildShellCommand(parameters map[string]any, task *fleet.WindowTask) {
	name, _ := fleet.CutSelector(task.Document)
	isPowerShell := name == awsPowerShell || slices.Equal(task.Parameters["shell"], []string{"powershell"})
	script := document.Script{PowerShell: isPowerShell, Tracking: e.tracking}

	var environment []string
	e.input = "Parameters: environment" // names the input in errors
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
	e.script = &script

	// A value such as "{{ssm:/db/password}}" would be resolved later, when the command is sent or run.
	if slices.ContainsFunc(variables, storedReference.MatchString) {
		e.check(errAddsReference)
	}

	task.Parameters["commands"] = lines
	if len(environment)+len(variables) > 0 {
		task.Parameters["environment"] = append(environment, variables...)
	}
	if len(variables) > 0 && name != fleetShellScript {
		switchToFleetScript(task, isPowerShell)
	}
}

// switchToFleetScript replaces a task's AWS script document with fleetShellScript. The AWS document
// implied the shell, which must now be named, unless the script has a #! line.
func switchToFleetScript(task *fleet.WindowTask, isPowerShell bool) {
	name, _ := fleet.CutSelector(task.Document)
	versionSuffix := strings.TrimPrefix(task.Document, name) // such as ":1", or empty
	task.Document = fleetShellScript + versionSuffix

	lines := task.Parameters["commands"]
	if isPowerShell {
		task.Parameters["shell"] = []string{"powershell"}
	} else if !strings.HasPrefix(lines[0], "#!") {
		task.Parameters["shell"] = []string{"sh"}
	}
}

var variableAssignment = lazyregexp.New(`^(\w+)=`)

// variableName returns the NAME of an item NAME=VALUE that contains an untrusted value. A person
// must have written the name: "OUT={{ step.Output }}" gives OUT, but "{{ step.Output }}=1" fails.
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
		lines = append(lines, e.scriptParts(input))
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

// scriptParts splits one item of "commands".
func (e *evaluator) scriptParts(text string) (parts []document.ScriptPart) {
	segments := e.split(text)
	whole, _ := wholeValue(segments) // zero unless the item is a single reference
	_, isList := whole.Data.([]any)

	for _, s := range segments {
		if isList && s.name != "" {
			// The items of the list become lines of code.
			e.requirePerson(s.Origin)
			s.Data = strings.Join(s.Texts(), "\n")
		}
		parts = append(parts, document.ScriptPart{Text: toText(s.Data), Name: s.name, Untrusted: s.Origin != fleet.FromPerson})
	}
	return parts
}

// CheckScript rejects a step whose script would be refused whatever its references resolve to.
// origin returns the most trusted origin that a reference can have.
func (s *Step) CheckScript(origin func(reference string) Origin) error {
	const harmlessValue = "x"
	return s.checkScript(func(name string) (Value, error) { return Value{Data: harmlessValue, Origin: origin(name)}, nil })
}

// checkScript evaluates a step's script, if it has one, and returns only the error.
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
		e.buildShellCommand(parameters, &fleet.WindowTask{Document: name, Parameters: map[string][]string{"shell": shell}})
	}
	return e.err
}
