package gossipkeys

// All hosts encrypt their gossip with one shared key. They cannot all switch to a new key at the
// same moment, so a rotation has three steps:
//
//  1. GossipKeyMade: hosts also decrypt with the new key, which is now "spreading".
//  2. GossipKeyUsed: hosts encrypt with the new key. The old one is "retiring".
//  3. GossipKeyDropped: hosts forget the old key.
//
// Each step increases the version of the keys. Hosts report their version in heartbeats, from which
// the leader learns when a step has reached them.

import (
	"context"
	"crypto/rand"
	"log/slog"
	"time"

	"fleet/node/cluster/statewriter"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/peer/presence"
	"fleet/node/peer/rpc"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// QuorumHost is the quorum member that a Rotation runs on.
type QuorumHost interface {
	ID() fleet.NodeID
	Leader() fleet.NodeID
	Store() *state.Store
	Propose(ctx context.Context, body entry.Body) (raftfsm.Answer, error)
	Presence(ctx context.Context) map[fleet.NodeID]presence.Seen // merged from all voters
	Live(seen presence.Seen) bool                                // whether the last heartbeat is recent
	Now() time.Time
	Stamp() time.Time
	Log(component string) *slog.Logger
}

// Rotation distributes the gossip keys from a quorum member, and rotates them on the leader.
type Rotation struct {
	host   QuorumHost
	policy policy
}

// policy determines when the leader takes the next rotation step.
type policy struct {
	age   time.Duration // key age that triggers a rotation
	beats time.Duration // minimum wait after a step, for a heartbeat from each online host
	grace time.Duration // maximum wait after a step for hosts that lag behind
}

// NewRotation returns a Rotation. heartbeat is the hosts' heartbeat interval, and grace is the
// maximum wait for lagging hosts after each step.
func NewRotation(host QuorumHost, heartbeat, grace time.Duration) *Rotation {
	return &Rotation{host: host, policy: policy{age: statewriter.GossipKeyAge, beats: 2 * heartbeat, grace: grace}}
}

// For returns the keys to send to a host that has version held, or nil if it needs none. A
// follower may lag, so only the leader rolls a host back to an older version. That is needed
// after a recovery or restore, or if a compromised voter sent its own keys with a very high
// version.
func (r *Rotation) For(held uint32) *rpc.GossipKeys {
	g := r.host.Store().GossipKeys()
	if g == nil || g.Version == held {
		return nil
	}
	if g.Version < held && r.host.Leader() != r.host.ID() {
		return nil
	}
	return &rpc.GossipKeys{Version: g.Version, Keys: g.Raw()}
}

// noStep means that no rotation step is due.
const noStep entry.GossipStep = 0

// next returns the step that is due at now, or noStep. behind is the number of online hosts without
// the current keys, and removed is the log index of the last host removal.
func (p policy) next(keys *state.GossipKeys, behind int, removed uint64, now time.Time) entry.GossipStep {
	since := now.Sub(time.Unix(0, keys.Stepped))
	confirmedByAll := behind == 0 && since >= p.beats
	spread := confirmedByAll || since >= p.grace

	switch {
	case keys.Spreading() && spread:
		return entry.GossipKeyUsed
	case keys.Retiring() && spread:
		return entry.GossipKeyDropped
	case len(keys.Keys) == 1: // no rotation is in progress
		knownToRemovedHost := removed > keys.Index
		old := now.Sub(time.Unix(0, keys.Newest().Made)) >= p.age
		if knownToRemovedHost || old {
			return entry.GossipKeyMade
		}
	}
	return noStep
}

// Run only waits for ctx, because followers have no work to do.
func (r *Rotation) Run(ctx context.Context) error {
	<-ctx.Done()
	return nil
}

// Lead advances rotations while this host is the leader.
func (r *Rotation) Lead(ctx context.Context) {
	began := r.host.Now()
	for sleep.For(ctx, r.policy.beats/4) {
		store := r.host.Store()
		keys := store.GossipKeys()
		if keys == nil || r.host.Now().Sub(began) < r.policy.beats {
			continue // a new leader must first learn which hosts are online
		}

		var removed uint64
		for _, gone := range store.Removals() {
			removed = max(removed, gone.Index)
		}
		behind := 0
		if len(keys.Keys) > 1 { // a rotation is in progress
			behind = r.countBehind(ctx, store, keys.Version)
		}

		step := r.policy.next(keys, behind, removed, r.host.Stamp())
		if step == noStep || ctx.Err() != nil {
			continue
		}
		if err := r.proposeStep(ctx, step, keys.Version); err != nil {
			r.host.Log("gossip").Warn("rotation of the gossip key delayed", "step", step, "err", err)
		}
	}
}

// countBehind returns the number of online hosts that do not have this version of the keys.
func (r *Rotation) countBehind(ctx context.Context, store *state.Store, version uint32) (behind int) {
	heartbeats := r.host.Presence(ctx)
	for _, node := range store.Nodes() {
		if seen := heartbeats[node.ID]; r.host.Live(seen) && seen.Keys != version {
			behind++
		}
	}
	return behind
}

func (r *Rotation) proposeStep(ctx context.Context, step entry.GossipStep, version uint32) error {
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
		return nil // an operator's rotation came first; reevaluate on the next pass
	}
	if err != nil {
		return err
	}

	r.host.Log("gossip").Info("gossip key rotation advanced", "step", steps[step], "version", version+1)
	return nil
}

var steps = map[entry.GossipStep]string{
	entry.GossipKeyMade:    "made",
	entry.GossipKeyUsed:    "in use",
	entry.GossipKeyDropped: "old one dropped",
}
