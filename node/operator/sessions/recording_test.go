package sessions

import (
	"errors"
	"testing"

	"filippo.io/age"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

func TestNewKeyRequiresValidPolicy(t *testing.T) {
	var auditors []string
	for range 8 {
		key, err := age.GenerateX25519Identity()
		testcheck.NoError(t, err)
		auditors = append(auditors, key.Recipient().String())
	}

	errCalled := errors.New("newKey was called")
	for _, test := range []struct {
		name   string
		policy fleet.RecordingPolicy
		valid  bool
	}{
		{"first auditor", fleet.RecordingPolicy{All: true}, true},
		{"last auditor", fleet.RecordingPolicy{All: true, Auditors: auditors[:7]}, true},
		{"too many auditors", fleet.RecordingPolicy{All: true, Auditors: auditors}, false},
		{"no hosts", fleet.RecordingPolicy{}, false},
	} {
		_, err := PutRecordingPolicy(t.Context(), nil, "web", test.policy, func() (string, error) { return "", errCalled })
		if errors.Is(err, errCalled) != test.valid {
			t.Errorf("%s: %v", test.name, err)
		}
	}
}
