package runcmd

import (
	"context"
	"slices"
	"testing"
	"time"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/association"
	"fleet/node/trust/ticket"
)

// In a local run, each step learns its association and all of its port rules. The outcome has the first remark.
func TestLocalRunKnowsItsAssociation(t *testing.T) {
	const twoPorts = `{"schemaVersion": "2.2", "mainSteps": [
		{"action": "fleet:port", "name": "a", "inputs": {"port": "22"}},
		{"action": "fleet:port", "name": "b", "inputs": {"port": "23", "state": "closed"}}]}`
	var owner string
	var rules []string
	plugins := Plugins{document.ActionPort: pluginFunc(func(_ context.Context, t *Task) Outcome {
		owner, rules = t.Association, t.PortRules()
		t.Remark("step " + t.Step.Name)
		return Outcome{State: fleet.Success}
	})}
	l := newLocalRun(t)
	h := l.agent(t, newWorld(time.Now()), func(c *Config) { c.Plugins = plugins })
	until(t, "the agent serves", func() bool { h.mu.Lock(); defer h.mu.Unlock(); return h.serving })

	err := h.RunLocal(t.Context(), Local{
		Association: "ssh", ID: commandID(1), Document: []byte(twoPorts), Observer: l.observer(), Starting: func() error { return nil },
	})

	testcheck.NoError(t, err)
	if want := []string{"open 22/tcp", "closed 23/tcp"}; owner != "ssh" || !slices.Equal(rules, want) {
		t.Errorf("a step got the association %q with %q, want ssh with %q", owner, rules, want)
	}
	if l.outcome.Remark != "step a" {
		t.Errorf("got the outcome %+v, want the remark of step a", l.outcome)
	}
}

// An operator's command can carry the mark of a rollout. It must not get to remove the association's rules.
func TestOnlyRolloutsBelongToAnAssociation(t *testing.T) {
	mark := association.Mark{Name: "ssh", Version: 1, Revision: "r"}
	for id, want := range map[string]string{fleet.DerivedID("rollout"): "ssh", fleet.RandomID(): ""} {
		j := &job{ticket: &ticket.Ticket{Command: fleet.CommandID(id)}, parameters: map[string][]string{document.Association: mark.Values()}}

		if got := j.association(); got != want {
			t.Errorf("command %s: got the association %q, want %q", id, got, want)
		}
	}
}
