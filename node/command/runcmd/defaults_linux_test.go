package runcmd

import (
	"reflect"
	"strings"
	"testing"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

const withDefaults = `schemaVersion: "2.2"
mainSteps:
  - {action: "aws:runShellScript", name: before, inputs: {runCommand: [echo ran before, exit 1]}}
  - {action: "fleet:defaults", name: defaults, inputs: {onFailure: exit}}
  - {action: "aws:runShellScript", name: first, inputs: {runCommand: [echo ran first, exit 1]}}
  - {action: "aws:runShellScript", name: second, inputs: {runCommand: [echo ran second]}}
  - {action: "aws:runShellScript", name: last, inputs: {runCommand: [echo ran last], finallyStep: true}}
`

// A document says "onFailure: exit" once. The next failure ends it, except for its finallyStep.
func TestDefaultsEndTheDocument(t *testing.T) {
	state, output := sendDocument(t, withDefaults, "", nil)

	if state != fleet.Failed {
		t.Errorf("got %v, want Failed", state)
	}
	for step, want := range map[string]bool{"before": true, "first": true, "second": false, "last": true} {
		if got := strings.Contains(output, "ran "+step); got != want {
			t.Errorf("step %s ran: got %v, want %v:\n%s", step, got, want, output)
		}
	}
}

// The defaults have a value that they cannot set. The host rejects the document, instead of ignoring it.
func TestInvalidDefaults(t *testing.T) {
	d, err := document.Parse([]byte(strings.Replace(withDefaults, "onFailure: exit", "onFailure: successAndExit", 1)))
	testcheck.NoError(t, err)

	_, _, runErr := document.ResolveOnHost(d, nil, nil)
	_, _, dryRunErr := document.ResolveDryRun(d, nil, nil)

	if runErr == nil || dryRunErr == nil {
		t.Errorf("got %v, and %v in a dry run; want errors", runErr, dryRunErr)
	}
}

// A host of an earlier release lacks the action, and resolves steps as voters do. It stops at the defaults.
func TestDefaultsStopAnOlderHost(t *testing.T) {
	d, err := document.Parse([]byte(withDefaults))
	testcheck.NoError(t, err)
	steps, _, err := document.Resolve(d, nil, nil)
	testcheck.NoError(t, err)

	past := []Outcome{{State: fleet.Success}}
	defaults := outcomeWithoutRunning(steps, past, pluginUnknown, document.PlatformLinux)
	next := outcomeWithoutRunning(steps, append(past, *defaults), pluginAvailable, document.PlatformLinux)

	if defaults.State != fleet.Failed || next == nil || !next.Skipped {
		t.Errorf("got %+v and then %+v, want a failure and then a skipped step", defaults, next)
	}
}

// The defaults are not reported as a skipped step, and do not count as work.
func TestDefaultsInTheResult(t *testing.T) {
	steps := []document.Step{{Name: "defaults", Action: document.ActionDefaults}, {Name: "work"}}
	defaults := stepDefaults{}.Run(t.Context(), nil)

	if got := documentOutcome(steps, []Outcome{defaults, {State: fleet.Success}}); !reflect.DeepEqual(got, Outcome{State: fleet.Success}) {
		t.Errorf("got %+v, want a success without a reason", got)
	}
	if got := documentOutcome(steps, []Outcome{defaults, Skip("a reason")}); !got.Skipped {
		t.Errorf("got %+v, want a skipped document", got)
	}
}
