package statewriter

import (
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

func TestWhoMayUploadOutput(t *testing.T) {
	const content = `{"S3": {"Location": "s3://logs/", "Endpoint": "https://s3.example/", "Output": true,
		"AccessKey": "id", "SecretKey": "{{ssm-secure:/s3/key}}"}}`

	const nextCheck = "may not read the secret"
	for operation, want := range map[string]string{policy.Read: "to upload output", policy.SendCommand: nextCheck, policy.ReplaySession: nextCheck} {
		rule := fleet.AccessRule{Operations: []string{operation}, Labels: map[string]string{"role": "web"}}
		owner := &fleet.Operator{Name: "robot", Held: []fleet.HeldRole{{Name: "r", Rules: []fleet.AccessRule{rule}}}}

		_, err := permit(state.New().View, []byte(content), owner)

		if fleet.KindOf(err) != fleet.Denied || !strings.Contains(err.Error(), want) {
			t.Errorf("an owner with %s: got %v, want a denial with %q", operation, err, want)
		}
	}
}

// A notification uploads the recordings of all hosts, so its owner must be able to replay them all.
func TestWhoMayUploadRecordings(t *testing.T) {
	const content = `{"S3": {"Location": "s3://logs/", "Endpoint": "https://s3.example/", "Recordings": true,
		"AccessKey": "id", "SecretKey": "{{ssm-secure:/s3/key}}"}}`
	store := state.New()
	txn := store.Write()
	txn.SetFeatures(entry.MaxLevel, 1)
	txn.Commit()

	tests := []struct {
		name string
		rule fleet.AccessRule
		want string
	}{
		{"reads everything", fleet.AccessRule{Operations: []string{policy.Read}}, "to upload recordings"},
		{"replays some hosts", fleet.AccessRule{Operations: []string{policy.ReplaySession}, Labels: map[string]string{"role": "web"}}, "to upload recordings"},

		// This owner gets as far as the next check.
		{"replays all hosts", fleet.AccessRule{Operations: []string{policy.Read, policy.ReplaySession}}, "may not read the secret"},
	}
	for _, tt := range tests {
		owner := &fleet.Operator{Name: "robot", Held: []fleet.HeldRole{{Name: "r", Rules: []fleet.AccessRule{tt.rule}}}}

		_, err := permit(store.View, []byte(content), owner)

		if fleet.KindOf(err) != fleet.Denied || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("an owner who %s: got %v, want a denial with %q", tt.name, err, tt.want)
		}
	}
}
