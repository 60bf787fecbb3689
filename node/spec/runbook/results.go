package runbook

// This file turns the result of a step into outputs, which later steps read as {{ STEP.OUTPUT }}.
// A built-in output is a top-level key of the result, such as Status. A declared output is chosen
// by a selector, such as $.Payload.version, and hides a built-in output of the same name.

import (
	"encoding/json"
	"slices"
	"strconv"
	"strings"

	"fleet/node/document"
	"fleet/node/fleet"
)

// Results returns the outputs of a step, by STEP.OUTPUT: its declared Outputs, and those keys of
// result that are Used. A selector that matches nothing is an error.
func (s *Step) Results(result Value) (map[string]Value, error) {
	values, err := s.results(result.Data, func(string) Origin { return result.Origin })
	if err != nil {
		return nil, err
	}
	return values, nil
}

// results returns the outputs that could be selected, and the first error. origin returns the
// Origin of a top-level key of result.
func (s *Step) results(result any, origin func(key string) Origin) (map[string]Value, error) {
	values := map[string]Value{}
	fields, _ := result.(map[string]any)
	for _, name := range s.Used {
		if data, ok := fields[name]; ok && !s.declares(name) {
			values[s.Name+"."+name] = Value{data, origin(name)}
		}
	}

	e := &evaluator{}    // only keeps the first error, with the name of its output
	work := &selection{} // one budget for all selectors of the step
	for _, o := range s.Outputs {
		e.input = "output " + o.Name
		data, err := work.find(o.Selector, result)
		switch {
		case err != nil:
			e.check(err)
		case !hasType(data, o.Type):
			e.fail("%s is %s, which is not of type %s", o.Selector, describeData(data), o.Type)
		default:
			values[s.Name+"."+o.Name] = Value{data, origin(firstKey(o.Selector))}
		}
	}
	return values, e.err
}

func (s *Step) declares(output string) bool {
	return slices.ContainsFunc(s.Outputs, func(o Output) bool { return o.Name == output })
}

// firstKey returns the only key of a result that a selector reads, or "". It is "Payload" for
// $.Payload.version, and "" for $..version.
func firstKey(selector string) string {
	steps, err := parseSelector(selector)
	if err != nil || len(steps) == 0 {
		return ""
	}
	if first := steps[0]; !first.deep && len(first.keys) == 1 {
		return first.keys[0]
	}
	return ""
}

// hasType reports whether decoded JSON has the type t.
func hasType(data any, t document.Type) bool {
	switch data := data.(type) {
	case string:
		return t == document.String
	case bool:
		return t == document.Boolean
	case map[string]any:
		return t == document.StringMap
	case []any:
		var item document.Type
		switch t {
		case document.StringList:
			item = document.String
		case document.MapList:
			item = document.StringMap
		default:
			return false
		}
		return !slices.ContainsFunc(data, func(v any) bool { return !hasType(v, item) })
	}

	_, err := strconv.ParseInt(toJSON(data), 10, 64)
	return err == nil && t == document.Integer
}

// Ran is the outcome of a step's command.
type Ran struct {
	CommandID fleet.CommandID
	Status    string // Success, Failed, TimedOut or Cancelled
	Code      *int   // nil unless there is one host, and it signed its result
	Output    []byte // nil unless Code is set and ReadsOutput
}

// commandOrigin returns who controls a key of a command's result.
func commandOrigin(key string) Origin {
	if key == "CommandId" || key == "Status" {
		return fleet.FromFleet
	}
	return fleet.FromHost
}

// ReadsOutput reports whether Results needs the standard output of a step's command.
func (s *Step) ReadsOutput() bool {
	if !s.SendsCommand() {
		return false
	}

	needs := func(key string) bool {
		if key == "ResponseCode" {
			return s.Action == ActionWebhook // for the other actions, it is the exit code
		}
		return commandOrigin(key) == fleet.FromHost
	}
	forDeclared := slices.ContainsFunc(s.Outputs, func(o Output) bool { return needs(firstKey(o.Selector)) })
	forBuiltIn := slices.ContainsFunc(s.Used, func(name string) bool { return !s.declares(name) && needs(name) })
	return forDeclared || forBuiltIn
}

// CommandResults is like Results, for a step that sends a command. If the command did not
// succeed, output errors are ignored so that they do not mask the command's failure.
func (s *Step) CommandResults(ran Ran) (map[string]Value, error) {
	result := map[string]any{"CommandId": string(ran.CommandID), "Status": ran.Status}
	if ran.Code != nil && s.Action != ActionWebhook {
		result["ResponseCode"] = json.Number(strconv.Itoa(*ran.Code))
	}

	outputErr := s.addOutputIfNeeded(result, ran)
	values, selectErr := s.results(result, commandOrigin)
	if ran.Status != "Success" {
		return values, nil // whatever could be selected, despite either error
	}

	switch {
	case outputErr != nil:
		return nil, outputErr
	case selectErr != nil && ran.Code == nil:
		return nil, fleet.Errorf(fleet.Invalid, "%w: only a command on one host has Output and ResponseCode", selectErr)
	case selectErr != nil:
		return nil, selectErr
	}
	return values, nil
}

// addOutputIfNeeded adds the host's output to result, if the runbook uses it.
func (s *Step) addOutputIfNeeded(result map[string]any, ran Ran) error {
	hasHostResult := ran.Code != nil
	switch {
	case !s.ReadsOutput():
		return nil
	case hasHostResult:
		return s.addOutput(result, ran.Output)
	case s.Action == ActionCommand:
		return nil // it can run on several hosts, and then has no single output
	}
	return fleet.Errorf(fleet.Invalid, "the host did not report a result")
}

// addOutput adds the keys that come from a host's standard output.
func (s *Step) addOutput(result map[string]any, output []byte) error {
	text := strings.TrimRight(strings.ToValidUTF8(string(output), "\uFFFD"), "\r\n")
	if s.Action == ActionCommand {
		result["Output"] = strings.ReplaceAll(text, "\x00", "\uFFFD") // no variable can hold a NUL
		return nil
	}

	// Scripts and webhooks print their result as JSON.
	data, err := fromJSON(text)
	switch {
	case err != nil && len(output) >= MaxOutput:
		return fleet.Errorf(fleet.TooLarge, "the result exceeds the limit of %d bytes", MaxOutput)
	case err != nil:
		return fleet.Errorf(fleet.Invalid, "expected a result in JSON, got %.80q", text)
	case s.Action == ActionScript:
		result["Payload"] = data
		return nil
	}

	// A webhook prints the HTTP response: {"ResponseCode": 200, "Response": "..."}.
	fields, _ := data.(map[string]any)
	if !hasType(fields["ResponseCode"], document.Integer) || !hasType(fields["Response"], document.String) {
		return fleet.Errorf(fleet.Invalid, "expected ResponseCode and Response, got %.80q", text)
	}
	result["ResponseCode"] = fields["ResponseCode"]
	result["Response"] = fields["Response"]
	return nil
}
