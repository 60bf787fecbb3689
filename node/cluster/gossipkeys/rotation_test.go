package gossipkeys

import (
	"testing"
	"time"

	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

func TestKeyPolicy(t *testing.T) {
	p := policy{age: 30 * 24 * time.Hour, beats: 30 * time.Second, grace: 10 * time.Minute}
	made := time.Unix(1_800_000_000, 0)
	one := state.GossipKey{N: 1, Made: made.UnixNano()}
	two := state.GossipKey{N: 2, Made: made.UnixNano()}
	settled := &state.GossipKeys{Keys: []state.GossipKey{one}, Stepped: made.UnixNano(), Index: 5}
	spreading := &state.GossipKeys{Keys: []state.GossipKey{one, two}, Stepped: made.UnixNano(), Index: 5}
	retiring := &state.GossipKeys{Keys: []state.GossipKey{two, one}, Stepped: made.UnixNano(), Index: 5}
	for name, c := range map[string]struct {
		keys    *state.GossipKeys
		behind  int
		removed uint64
		after   time.Duration
		want    entry.GossipStep
	}{
		"young":                                 {settled, 0, 0, time.Hour, 0},
		"old":                                   {settled, 3, 0, p.age, entry.GossipKeyMade},
		"a host was removed before it was made": {settled, 0, 5, time.Hour, 0},
		"a host was removed since":              {settled, 0, 6, time.Second, entry.GossipKeyMade},
		"everybody has it, but was just asked":  {spreading, 0, 0, p.beats - 1, 0},
		"everybody has it":                      {spreading, 0, 0, p.beats, entry.GossipKeyUsed},
		"one has not":                           {spreading, 1, 0, p.grace - 1, 0},
		"one has not for long":                  {spreading, 1, 0, p.grace, entry.GossipKeyUsed},
		"everybody uses it":                     {retiring, 0, 0, p.beats, entry.GossipKeyDropped},
		"one does not":                          {retiring, 1, 0, p.beats, 0},
		"one does not for long":                 {retiring, 1, 0, p.grace, entry.GossipKeyDropped},
		"a removal waits for the rotation under way": {retiring, 1, 9, p.beats, 0},
	} {
		if got := p.next(c.keys, c.behind, c.removed, made.Add(c.after)); got != c.want {
			t.Errorf("%s: step %d, want %d", name, got, c.want)
		}
	}
}
