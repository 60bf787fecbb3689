package runcmd

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/mask"
	"fleet/node/trust/ticket"
)

// notedHooks records its calls, and fails as configured.
type notedHooks struct {
	beforeErr, afterErr error
	required            bool
	calls               string
}

func (*notedHooks) Mask(*mask.Set) {}

func (n *notedHooks) Required() bool { return n.required }

func (n *notedHooks) Before(context.Context) error {
	n.calls += "before "
	return n.beforeErr
}

func (n *notedHooks) After(_ context.Context, o Outcome) error {
	n.calls += "after " + o.State.Details()
	return n.afterErr
}

func TestHooksSurroundOnlyAChange(t *testing.T) {
	const (
		inSync    = `if [ {{ Check }} = True ]; then echo "nothing would change: ok"; exit; fi`
		drifted   = `if [ {{ Check }} = True ]; then echo first; echo "would change: x"; exit; fi`
		unclear   = `if [ {{ Check }} = True ]; then exit 1; echo "would change: x"; fi`
		unchecked = "true"

		withCheck = `{"schemaVersion": "2.2", "parameters": {"Check": {"type": "String", "default": "False"}},
			"mainSteps": [{"action": "aws:runShellScript", "name": "s", "inputs": {"runCommand": [%q, %q]}}]}`
	)
	broken := errors.New("broken")
	busy := fleet.Errorf(fleet.Unavailable, "busy")

	for name, c := range map[string]struct {
		script     string
		hooks      notedHooks
		state      fleet.InvocationState
		ran, calls string
	}{
		"in sync":         {inSync, notedHooks{}, fleet.Success, "", "after Success"},
		"required":        {inSync, notedHooks{required: true}, fleet.Success, "x", "before after Success"},
		"drifted":         {drifted, notedHooks{}, fleet.Success, "x", "before after Success"},
		"the check fails": {unclear, notedHooks{}, fleet.Success, "x", "before after Success"},
		"no check mode":   {unchecked, notedHooks{}, fleet.Success, "x", "before after Success"},
		"the step fails":  {"exit 1", notedHooks{}, fleet.Failed, "", "before after Failed"},
		"before fails":    {drifted, notedHooks{beforeErr: broken}, fleet.Failed, "", "before after Failed"},
		"no turn":         {drifted, notedHooks{beforeErr: busy}, fleet.Undeliverable, "", "before after Undeliverable"},
		"after fails":     {drifted, notedHooks{afterErr: broken}, fleet.Failed, "x", "before after Success"},
	} {
		t.Run(name, func(t *testing.T) {
			l := &localRun{dir: t.TempDir(), hooks: &c.hooks}
			l.document = fmt.Sprintf(withCheck, c.script, "printf x >>'"+l.dir+"/ran'")
			h := l.agent(t, newWorld(time.Now()), nil)

			const resume = false
			wait := l.start(t, h, resume)
			l.expect(t, wait(), c.state, c.ran)
			if c.hooks.calls != c.calls {
				t.Errorf("got the calls %q, want %q", c.hooks.calls, c.calls)
			}
		})
	}
}

func TestHooksRequireRoot(t *testing.T) {
	var hooks notedHooks
	j := &job{masking: &masking{}, ticket: &ticket.Ticket{RunAs: "app"}}
	result := new(Runner).runDocument(t.Context(), t.Context(), nil, j, nil, &Observer{Hooks: &hooks})
	if result.whole.State != fleet.Failed || hooks.calls != "" {
		t.Errorf("got %+v, with the calls %q", result.whole, hooks.calls)
	}
}
