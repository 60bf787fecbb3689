package gossipkeys

import (
	"context"
	"crypto/rand"
	"log/slog"
	"time"

	"fleet/node/cluster/control"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/peer/presence"
	"fleet/node/peer/rpc"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// QuorumHost is the host of the quorum that may rotate the keys.
type QuorumHost interface {
	ID() fleet.NodeID
	Leader() fleet.NodeID
	Store() *state.Store
	Propose(ctx context.Context, body entry.Body) (raftfsm.Answer, error)
	Presence(ctx context.Context) map[fleet.NodeID]presence.Seen // by all voters
	Live(seen presence.Seen) bool                                // was heard of lately
	Now() time.Time
	Stamp() time.Time
	Log(component string) *slog.Logger
}

// Rotation is the part of a host of the quorum.
type Rotation struct {
	host   QuorumHost
	policy policy
}

// policy says when the leader takes the next step of a rotation.
type policy struct {
	age   time.Duration // after which a new key is made
	beats time.Duration // after a step, until each live host has been heard again
	grace time.Duration // after a step, until those that were not are not waited for
}

// NewRotation makes the part. Hosts send a heartbeat every so often; after a step who
// is not heard is waited for as long as grace.
func NewRotation(host QuorumHost, heartbeat, grace time.Duration) *Rotation {
	return &Rotation{host, policy{age: control.GossipKeyAge, beats: 2 * heartbeat, grace: grace}}
}

// For is what a host is told that holds a version of the keys; nil if it needs
// nothing. A voter may be behind, so only the leader takes a host back to an older
// version: after the fleet was recovered or restored, or when a stolen voter had told
// keys of its own under a number that no rotation will reach.
func (r *Rotation) For(held uint32) *rpc.GossipKeys {
	g := r.host.Store().GossipKeys()
	if g == nil || g.Version == held || g.Version < held && r.host.Leader() != r.host.ID() {
		return nil
	}
	return &rpc.GossipKeys{Version: g.Version, Keys: g.Raw()}
}

// next is the step that is due at now; 0 if none. Behind is how many live hosts
// do not have the keys as they are, removed the log index of the last removal of
// a host.
func (p policy) next(keys *state.GossipKeys, behind int, removed uint64, now time.Time) entry.GossipStep {
	since := now.Sub(time.Unix(0, keys.Stepped))
	spread := since >= p.grace || behind == 0 && since >= p.beats
	switch {
	case keys.Spreading() && spread:
		return entry.GossipKeyUsed
	case keys.Retiring() && spread:
		return entry.GossipKeyDropped
	case len(keys.Keys) == 1 && (removed > keys.Index || now.Sub(time.Unix(0, keys.Newest().Made)) >= p.age):
		return entry.GossipKeyMade
	}
	return 0
}

// Run has nothing to do on who does not lead.
func (r *Rotation) Run(ctx context.Context) error {
	<-ctx.Done()
	return nil
}

// Lead takes the steps of a rotation while this host leads.
func (r *Rotation) Lead(ctx context.Context) {
	began := r.host.Now()
	for sleep.For(ctx, r.policy.beats/4) {
		store := r.host.Store()
		keys := store.GossipKeys()
		if keys == nil || r.host.Now().Sub(began) < r.policy.beats {
			continue // a new leader has yet to hear who lives
		}
		var removed uint64
		for _, gone := range store.Removals() {
			removed = max(removed, gone.Index)
		}
		behind := 0
		if len(keys.Keys) > 1 { // else nobody is waited for
			heard := r.host.Presence(ctx)
			for _, node := range store.Nodes() {
				if seen := heard[node.ID]; r.host.Live(seen) && seen.Keys != keys.Version {
					behind++
				}
			}
		}
		step := r.policy.next(keys, behind, removed, r.host.Stamp())
		if step == 0 || ctx.Err() != nil {
			continue
		}
		if err := r.take(ctx, step, keys.Version); err != nil {
			r.host.Log("gossip").Warn("rotation of the gossip key delayed", "step", step, "err", err)
		}
	}
}

func (r *Rotation) take(ctx context.Context, step entry.GossipStep, version uint32) error {
	e := &entry.GossipKey{Stamp: r.host.Stamp().UnixNano(), Step: step, Version: version}
	if step == entry.GossipKeyMade {
		e.Key = make([]byte, entry.GossipKeySize)
		rand.Read(e.Key)
	}
	answer, err := r.host.Propose(ctx, e)
	if err == nil {
		err = answer.Err
	}
	if fleet.KindOf(err) == fleet.Conflict {
		return nil // an operator was first; the next look knows more
	}
	if err == nil {
		r.host.Log("gossip").Info("gossip key", "step", steps[step], "version", version+1)
	}
	return err
}

var steps = map[entry.GossipStep]string{
	entry.GossipKeyMade: "made", entry.GossipKeyUsed: "in use", entry.GossipKeyDropped: "old one dropped",
}
