package statusapi

import (
	"testing"
	"time"

	"fleet/node/api/clusterview"
	"fleet/node/cluster/statewriter"
	"fleet/node/fleet"
	"fleet/node/peer/presence"
	"fleet/node/spec/liveness"
)

// A voter counts as restarting only for as long as a reboot takes, even if it keeps sending heartbeats.
func TestVoterRestarting(t *testing.T) {
	tests := []struct {
		name     string
		away     time.Duration // how long voter b has not answered; 0 if it is reachable
		starts   int           // of voter a
		returned bool          // a voter was away a moment ago
		want     bool
	}{
		{"all is well", 0, 0, false, false},
		{"a voter has just gone", time.Minute, 0, false, true},
		{"a voter has just returned", 0, 1, false, true},
		{"a voter has returned, and sent no heartbeat yet", 0, 0, true, true},
		{"a voter stays away", liveness.RebootGrace, 0, false, false},
		{"a voter stays away while another restarts", liveness.RebootGrace, 1, false, false},
	}
	for _, tt := range tests {
		h := &Handlers{Absence: func(fleet.NodeID) (time.Duration, bool) { return tt.away, tt.returned }}
		servers := []statewriter.ServerView{{ID: "a", Voter: true, Reachable: true}, {ID: "b", Voter: true, Reachable: tt.away == 0}}
		view := &clusterview.View{
			Quorum: statewriter.QuorumView{Servers: servers},
			Seen:   map[fleet.NodeID]presence.Seen{"a": {Starts: tt.starts}, "b": {LastSeen: time.Now()}},
		}

		if got := h.voterRestarting(view); got != tt.want {
			t.Errorf("%s: got %t, want %t", tt.name, got, tt.want)
		}
	}
}
