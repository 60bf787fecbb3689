package engine

import (
	"bytes"
	"testing"

	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// From Level8, the voters mark a command whose value an older host would run as code, so that
// such a host rejects it. The sender's role need not allow the marker.
func TestOlderHostsRejectValuesThatNeedQuoting(t *testing.T) {
	const job = "schemaVersion: '2.2'\nparameters: {V: {type: String}}\n" +
		"mainSteps: [{action: 'fleet:cron', name: a, inputs: {name: a, schedule: '@daily', command: 'echo {{ V }}'}}]"
	for _, c := range []struct {
		level uint32
		value string
		want  bool
	}{
		{entry.Level8 - 1, "a; reboot", false},
		{entry.Level8, "a; reboot", true},
		{entry.Level8, "a b", false},
	} {
		w := newWorld(t)
		w.write(func(txn *state.Txn) { txn.SetFeatures(c.level, w.stamp()) })
		w.define("ada", "Document", "job", job)
		allowed := fleet.DocumentRule{Name: "job", SHA256: []string{fleet.Sum([]byte(job)).String()}, Parameters: map[string][]string{"V": {}}}
		w.role("jobs", fleet.AccessRole{Rules: []fleet.AccessRule{
			{Operations: []string{policy.SendCommand}, Documents: []fleet.DocumentRule{allowed}},
			{Operations: []string{policy.DefineRunbook, policy.SignalExecution}},
		}})
		w.operator("wes", "jobs")

		w.runbook("wes", "{name: one, action: 'aws:runCommand', inputs: {DocumentName: job, InstanceIds: [a], Parameters: {V: '"+c.value+"'}}}")

		if got := bytes.Contains(w.command().Parameters, []byte(fleet.CanQuote)); got != c.want {
			t.Errorf("at level %d, %q is marked: %t, want %t", c.level, c.value, got, c.want)
		}
	}
}
