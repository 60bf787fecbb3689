package dispatch

import (
	"log/slog"
	"testing"
	"time"

	"fleet/node/command/relay"
	"fleet/node/fleet"
)

// A single relay failure needs no attention. Repeated failures or invalid reports do.
func TestBlameNeedsAttention(t *testing.T) {
	d := &Dispatcher{cfg: Config{Now: time.Now, Logger: slog.New(slog.DiscardHandler)}, blamed: map[fleet.NodeID]*Blame{}}
	for i, want := range []bool{false, false, true} {
		for range 2 { // two failures for one command count once
			d.recordRelayFailure(relay.Failure{Child: "slow", Reassigned: 1}, fleet.CommandID(rune('a'+i)))
		}
		if b := d.Blamed(); len(b) != 1 || b[0].NeedsAttention() != want {
			t.Errorf("after %d commands: %+v; want that it lasts: %v", i+1, b, want)
		}
	}
	d.recordRelayFailure(relay.Failure{Child: "liar", Invalid: 1}, "a")
	if b := d.Blamed(); !b[0].NeedsAttention() {
		t.Errorf("words were refused: %+v", b[0])
	}
}
