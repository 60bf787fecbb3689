package engine

import (
	"bytes"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/definition"
	"fleet/node/spec/policy"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
)

func putStep(inputs string) string {
	return "{name: put, action: 'aws:executeAwsApi', inputs: {Service: ssm, Api: PutParameter, " + inputs + "}}"
}

// SSM's API reference, PutParameter: an existing parameter needs Overwrite, and AllowedPattern validates the value.
func TestRunbookPutsParameter(t *testing.T) {
	tests := map[string]struct{ inputs, wantValue, wantReason string }{
		"overwrite":        {"Name: /app/v, Value: 2, Overwrite: true", "2", ""},
		"existing":         {"Name: /app/v, Value: 2", "1", "already exists"},
		"outside the role": {"Name: /other, Value: 2", "1", "may not"},
		"over a secret":    {"Name: /app/secret, Value: 2, Overwrite: true", "1", "SecureString"},
		"host's value":     {"Name: /app/v, Value: '{{ ask.Output }}', Overwrite: true, AllowedPattern: '^[0-9]+$'", "7", ""},
		"no pattern":       {"Name: /app/v, Value: '{{ ask.Output }}', Overwrite: true", "1", "requires an AllowedPattern"},
		"other pattern":    {"Name: /app/v, Value: '{{ ask.Output }}', Overwrite: true, AllowedPattern: '^x$'", "1", "does not match"},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			w.parameter("/app/v", "1")
			w.parameter("/other", "1")
			w.define("ada", definition.Parameter, "/app/secret", "x", definition.ParameterType, definition.TypeSecureString)
			w.role("app", fleet.AccessRole{Rules: []fleet.AccessRule{
				{Operations: []string{policy.SendCommand, policy.Read}},
				{Operations: []string{"DefineParameter"}, Paths: []string{"/app"}},
			}})
			w.operator("bob", "app")

			w.runbook("bob", shell("ask", "a", "true"), putStep(tt.inputs))
			w.output = "7\n"
			w.succeed()

			if tt.wantReason == "" {
				w.want("Success: ask[a] Success, put[] Success")
			} else {
				w.want("Failed: ask[a] Success, put[] Failed", tt.wantReason)
			}
			version := w.view().Newest(definition.Parameter, "/app/v")
			if got := string(w.view().DefinedContent(version.Content)); got != tt.wantValue {
				t.Errorf("the value is %q, want %q", got, tt.wantValue)
			}
		})
	}
}

// No operator signs a parameter that a run writes, so Apply and Restore verify the voters' signatures on
// it.
func TestParameterOfRunIsVerified(t *testing.T) {
	w := newFleet(t)
	w.define("ada", fleet.RunbookType, "r", book(putStep("Name: /app/v, Value: signed")))
	w.signal("ada", w.startSignal("r", fleet.RunbookInput{}))

	// Apply rejects a value that the voters did not sign.
	altered := w.signedRecord(Input{Execution: w.run})
	altered.Effect.Content = []byte("altered")
	encoded, err := entry.Encode(altered)
	testcheck.NoError(t, err)
	answer := w.fsm.Apply(&raft.Log{Index: w.fsm.Applied() + 1, Type: raft.LogCommand, Data: encoded}).(raftfsm.Answer)
	if fleet.KindOf(answer.Err) != fleet.Unauthenticated {
		t.Fatalf("an altered value gives %v, want Unauthenticated", answer.Err)
	}

	restore := func(replica *raftfsm.FSM) error {
		var snapshot bytes.Buffer
		testcheck.NoError(t, w.fsm.WriteState(&snapshot))
		return replica.Restore(io.NopCloser(&snapshot))
	}

	// A replica accepts the version when it is new, and when it already has it.
	replica := raftfsm.New(w.view().Fleet().ID)
	testcheck.NoError(t, restore(replica))
	w.tick(time.Second)
	testcheck.NoError(t, restore(replica))
	w.parameter("/later", "1")
	testcheck.NoError(t, restore(replica))
	if replica.Hash() != w.fsm.Hash() {
		t.Error("the restored state differs")
	}
	if unproven := strings.Join(raftfsm.Unproven(w.view(), nil), "\n"); !strings.Contains(unproven, "parameter /app/v") {
		t.Errorf("a parameter with one signature is not reported: %q", unproven)
	}

	request := w.view().DefineRequest(w.view().Newest(definition.Parameter, "/app/v").Index)
	request.Attestation.Signatures[0].Signature[0]++
	if restore(raftfsm.New(w.view().Fleet().ID)) == nil {
		t.Error("a snapshot with a damaged signature was restored, want an error")
	}
}
