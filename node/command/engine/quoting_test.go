package engine

import (
	"bytes"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/policy"
)

func TestValueInSingleQuotesIsAccepted(t *testing.T) {
	w := newWorld(t)
	w.define("ada", "Document", "say", `{"schemaVersion":"2.2","parameters":{"To":{"type":"String"}},
		"mainSteps":[{"action":"aws:runShellScript","name":"s","inputs":{"runCommand":["echo '{{ To }}'"]}}]}`)
	content := hourly(task{Document: "say", FollowDocuments: true, Parameters: map[string][]string{"To": {"#ops"}}})

	testcheck.NoError(t, Check(w.view(), content, w.view().Operator("ada")))
}

// The voters mark a command whose value needs quoting, as those of the previous release do. The
// sender's role need not allow the marker.
func TestValuesThatNeedQuotingAreMarked(t *testing.T) {
	const job = "schemaVersion: '2.2'\nparameters: {V: {type: String}}\n" +
		"mainSteps: [{action: 'fleet:cron', name: a, inputs: {name: a, schedule: '@daily', command: 'echo {{ V }}'}}]"
	for _, c := range []struct {
		value string
		want  bool
	}{
		{"a; reboot", true},
		{"a b", false},
	} {
		w := newWorld(t)
		w.define("ada", "Document", "job", job)
		allowed := fleet.DocumentRule{Name: "job", SHA256: []string{fleet.Sum([]byte(job)).String()}, Parameters: map[string][]string{"V": {}}}
		w.role("jobs", fleet.AccessRole{Rules: []fleet.AccessRule{
			{Operations: []string{policy.SendCommand}, Documents: []fleet.DocumentRule{allowed}},
			{Operations: []string{policy.DefineRunbook, policy.SignalExecution}},
		}})
		w.operator("wes", "jobs")

		w.runbook("wes", "{name: one, action: 'aws:runCommand', inputs: {DocumentName: job, InstanceIds: [a], Parameters: {V: '"+c.value+"'}}}")

		if got := bytes.Contains(w.command().Parameters, []byte(fleet.CanQuote)); got != c.want {
			t.Errorf("%q is marked: %t, want %t", c.value, got, c.want)
		}
	}
}
