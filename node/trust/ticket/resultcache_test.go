package ticket

import (
	"slices"
	"testing"

	"fleet/node/fleet"
	"fleet/node/identity"
)

// A remembered signature is valid for nothing but its own key and payload.
func TestResultSignedBy(t *testing.T) {
	agent := testKey(40)
	payload := testResult().Encode()
	signature := agent.Sign(identity.UseResult, payload)

	for _, tc := range []struct {
		name               string
		key                fleet.PublicKey
		payload, signature []byte
		want               bool
	}{
		{"genuine", agent.Public(), payload, signature, true},
		{"another key", testKey(41).Public(), payload, signature, false},
		{"another payload", agent.Public(), payload[1:], signature, false},
		{"another signature", agent.Public(), payload, agent.Sign(identity.UseTicket, payload), false},
		{"the same bytes, split elsewhere", agent.Public(), payload[1:], slices.Concat(signature, payload[:1]), false},
	} {
		for attempt := range 2 {
			if got := ResultSignedBy(tc.key, tc.payload, tc.signature); got != tc.want {
				t.Errorf("%s, attempt %d: got %t", tc.name, attempt, got)
			}
		}
	}
}

func TestRecentDigests(t *testing.T) {
	recent := recentDigests{limit: 3}
	for i := range byte(7) {
		recent.add(fleet.Digest{i})
	}
	for i, want := range []bool{false, false, false, true, true, true, true, false} {
		if got := recent.contains(fleet.Digest{byte(i)}); got != want {
			t.Errorf("contains digest %d: %t", i, got)
		}
	}
}
