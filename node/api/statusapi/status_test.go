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
		name   string
		away   time.Duration // how long voter b has not answered; 0 if it is reachable
		starts int           // of voter a
		want   bool
	}{
		{"all is well", 0, 0, false},
		{"a voter has just gone", time.Minute, 0, true},
		{"a voter has just returned", 0, 1, true},
		{"a voter stays away", liveness.RebootGrace, 0, false},
		{"a voter stays away while another restarts", liveness.RebootGrace, 1, false},
	}
	for _, tt := range tests {
		h := &Handlers{SinceAnswer: func(fleet.NodeID) time.Duration { return tt.away }}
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
