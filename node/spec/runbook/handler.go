package runbook

// This file implements aws:executeScript as a command on one host. The step has a script in Python or
// PowerShell and its input in JSON (the payload). For Python, it also names the function to call (the
// handler). The command runs a fixed wrapper, and passes all of these in environment variables.

import (
	"cmp"
	_ "embed"
	"strconv"
	"strings"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
)

// The wrappers read the script and its input from the environment, send what it prints to stderr,
// and print its result in JSON. Every voter must derive the same command, so a release that
// changes one needs a new feature level.
var (
	//go:embed handler.sh
	pythonWrapper string

	//go:embed handler.ps1
	powerShellWrapper string
)

var handlerName = lazyregexp.New(`^[A-Za-z_]\w{0,127}$`)

// buildHandlerCommand fills in task from the step's inputs. It continues after e.fail, which keeps
// the first error for the caller.
func (e *evaluator) buildHandlerCommand(s *Step, task *fleet.WindowTask) {
	payload := e.jsonText(e.selectInput(s.Inputs, "InputPayload"))
	payload = cmp.Or(strings.TrimSpace(payload), "{}")
	if _, err := fromJSON(payload); err != nil {
		e.fail("expected a map or JSON text: %w", err)
	}
	source := e.handlerSource(s)
	environment := []string{"RUNBOOK_SCRIPT=" + toBase64(source), "RUNBOOK_PAYLOAD=" + toBase64(payload)}

	wrapper, shell := powerShellWrapper, "powershell"
	switch runtime := e.evalTrustedScalar(e.selectInput(s.Inputs, "Runtime")); {
	case strings.HasPrefix(runtime, "python3"):
		handler := e.evalTrustedScalar(e.selectInput(s.Inputs, "Handler"))
		if !handlerName.MatchString(handler) {
			e.fail("expected the name of a function in Script, got %.80q", handler)
		}
		wrapper, shell = pythonWrapper, "sh"
		environment = append(environment, "RUNBOOK_HANDLER="+handler, "RUNBOOK_CONTEXT="+toBase64(e.handlerContext()))
	case strings.HasPrefix(runtime, "PowerShell"), strings.HasPrefix(runtime, "dotnet"):
		// PowerShell runs the whole script, so it has no handler.
	default:
		e.fail("expected python3.x or PowerShell, got %.40q", runtime)
	}

	task.Document = fleetShellScript
	task.Parameters = map[string][]string{
		"commands":    {strings.ReplaceAll(wrapper, "\r", "")},
		"environment": environment,
		"shell":       {shell},
	}
	if s.Timeout > 0 {
		timeout := min(max(s.Timeout, document.MinTimeout), document.MaxTimeout)
		task.Parameters["executionTimeout"] = []string{strconv.Itoa(int(timeout.Seconds()))}
	}
}

// handlerContext returns the context argument of a Python handler. It omits the current time,
// which would make the command differ from the one that was approved.
func (e *evaluator) handlerContext() string {
	context := map[string]any{}
	for _, name := range []string{"automation:EXECUTION_ID", "global:ACCOUNT_ID", "global:AWS_PARTITION", "global:REGION"} {
		if v, err := e.scope(name); err == nil {
			context[name] = v.Data
		}
	}
	return toJSON(context)
}

// handlerSource returns the Script input with its {{ references }} replaced. Their values become
// code, so each must come from a person: the runbook's author, or the one who started the run.
func (e *evaluator) handlerSource(s *Step) string {
	text, _ := e.selectInput(s.Inputs, "Script").(string)
	segments := e.split(text) // literal text, and the values of references

	// With "Script: '{{ code }}'", the value is meant to be the whole script, and can contain anything.
	if v, whole := wholeValue(segments); whole && v.Origin == fleet.FromPerson {
		return toText(v.Data)
	}

	// In "print('{{ name }}')", a quote in the value would change the code around it.
	for _, part := range segments {
		isReference := part.name != ""
		if part.Origin != fleet.FromPerson {
			e.fail("{{ %s }} comes from a host, an event or stored data, and cannot be part of a script: pass it in InputPayload", part.name)
		} else if isReference && !document.IsHarmless(toText(part.Data)) {
			e.fail("the value of {{ %s }} contains spaces or special characters, and cannot be part of a script: pass it in InputPayload", part.name)
		}
	}
	return toText(joinSegments(segments).Data)
}
