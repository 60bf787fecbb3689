package client

import (
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
)

// One voter out of three is not enough to confirm that fleet time is ahead.
func TestFleetTimeNeedsKVoters(t *testing.T) {
	trust := &identity.Trust{K: 2, Voters: []identity.TrustVoter{{Node: "a"}, {Node: "b"}, {Node: "c"}}}
	for name, test := range map[string]struct {
		offsets map[fleet.NodeID]time.Duration
		want    time.Duration
		ok      bool
	}{
		"one":                       {offsets: map[fleet.NodeID]time.Duration{"a": time.Hour}},
		"two that agree":            {map[fleet.NodeID]time.Duration{"a": time.Hour, "b": time.Hour - time.Second}, time.Hour - time.Second, true},
		"two that do not":           {offsets: map[fleet.NodeID]time.Duration{"a": time.Hour, "b": 0}},
		"one lies":                  {map[fleet.NodeID]time.Duration{"a": 24 * time.Hour, "b": 0, "c": time.Second}, 0, true},
		"a former voter":            {offsets: map[fleet.NodeID]time.Duration{"a": time.Hour, "x": time.Hour}},
		"the latest two that agree": {map[fleet.NodeID]time.Duration{"a": time.Hour, "b": time.Hour, "c": time.Hour - 2*time.Second}, time.Hour, true},
	} {
		c := &Client{trust: trust, ahead: test.offsets}
		if got, ok := c.agreedOffset(); got != test.want || ok != test.ok {
			t.Errorf("%s: %s, %t, want %s, %t", name, got, ok, test.want, test.ok)
		}
	}
}
