// Package heartbeatreply answers heartbeats on a quorum member. It records what each host reports,
// and returns the updates that the host lacks.
//
// In a large fleet, most heartbeats carry no news in either direction. A response can therefore
// excuse the host from sending more for a while, which keeps the voter's idle load constant. The
// excuse ends early if either side has news. Package quiet keeps track of the excuses.
package heartbeatreply

import (
	"context"
	"time"

	"fleet/node/agent/addressbook"
	"fleet/node/agent/fleetview"
	"fleet/node/agent/raftmember"
	"fleet/node/agent/self"
	"fleet/node/cluster/gossipkeys"
	"fleet/node/cluster/rootrecovery"
	"fleet/node/cluster/roster"
	"fleet/node/feature/inventory"
	"fleet/node/feature/statemanager"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/wire"
	"fleet/node/peer/inboundprobe"
	"fleet/node/peer/presence"
	"fleet/node/peer/quiet"
	"fleet/node/peer/rpc"
	"fleet/node/spec/liveness"
	"fleet/raftfsm/state"
)

// Config lists what a Responder needs.
type Config struct {
	Self         *self.Host
	View         *fleetview.View
	Member       *raftmember.Member
	Addresses    *addressbook.Book
	GossipKeys   *gossipkeys.Rotation
	Seen         *presence.Table // the heartbeats that this host has received
	NextRoot     *rootrecovery.Replacement
	Version      string // of the binary
	HostsPerBeat int    // see quiet.Config
	Reach        *inboundprobe.Prober
	Puller       *inventory.Puller
	Assigner     *statemanager.Assigner
	Now          func() time.Time
}

// Responder answers heartbeats.
type Responder struct {
	cfg Config

	Excuses *quiet.Voter // a part, which the caller must run
	changes roster.Changes
}

// New returns a Responder.
func New(cfg Config) *Responder {
	r := &Responder{cfg: cfg}
	r.Excuses = r.newExcuses()
	return r
}

// Respond is a voter's side of a heartbeat.
func (r *Responder) Respond(
	ctx context.Context, peer identity.Peer, req *rpc.HeartbeatRequest,
) (*rpc.HeartbeatResponse, error) {
	// Begin must run before anything is read for the response. It ends the host's excuse from
	// heartbeats, and finish may grant a new one.
	finish := r.Excuses.Begin(peer.Node, req)
	store := r.cfg.Member.Store()
	if store.Node(peer.Node) == nil {
		return nil, fleet.Errorf(fleet.Unavailable, "%s is not in this voter's copy of the registry", peer.Node)
	}

	now := r.cfg.Now()
	before, heard := r.cfg.Seen.Get(peer.Node)
	restartedOrMoved := before.Boot != req.Boot || before.Source != peer.Source
	if !heard || restartedOrMoved || !r.cfg.View.Live(before) {
		// The outcome of earlier attempts to dial the host may no longer apply.
		r.cfg.Member.RPC.ResetDialState(peer.Node)
	}
	r.cfg.Addresses.NoteSourceAddress(peer)

	trust := store.Trust()
	if req.Level == 0 && trust.Succession != nil {
		// The root key was replaced, but this host runs release 0.3.0, or may be rolled back to it. It
		// gets the last trust.json of the first key, so that it can accept its upgrade, and a warning,
		// which replaces the last one in a full list.
		trust = trust.Legacy()
		keep := min(len(req.Warnings), rpc.MaxWarnings-1)
		req.Warnings = append(req.Warnings[:keep], fleet.WarnRootKeyOutdated)
	}
	if req.Capabilities.TooOld() {
		keep := min(len(req.Warnings), rpc.MaxWarnings-1)
		req.Warnings = append(req.Warnings[:keep], fleet.WarnHostTooOld)
		req.Assignments = nil // so the response does not ask it to fetch a list
	}

	r.cfg.Seen.Record(peer.Node, presence.Seen{
		LastSeen:     now,
		Version:      req.Version,
		Program:      req.Program,
		Boot:         req.Boot,
		Source:       peer.Source,
		Trust:        req.TrustVersion,
		Warnings:     req.Warnings,
		Keys:         req.Keys,
		Associations: req.Assignments != nil,
		Capabilities: req.Capabilities,
	})
	if req.Rebooted {
		r.cfg.Seen.ExpectInstance(peer.Node, req.Boot)
	}
	r.cfg.Seen.RecordInstance(peer.Node, req.Boot, peer.Source, now)
	fetchingInventory := r.cfg.Puller.ObserveDigest(peer.Node, req.Inventory)

	stamp := r.cfg.Member.Stamp()
	resp := &rpc.HeartbeatResponse{
		Nonce:       req.Nonce,
		Time:        stamp.UnixNano(),
		Ahead:       int64(r.cfg.Member.AheadOfClock(stamp)),
		Leader:      r.cfg.Member.Raft.Leader(),
		Clones:      r.cfg.Seen.Clones(peer.Node, now),
		Version:     r.cfg.Version,
		Keys:        r.cfg.GossipKeys.For(req.Keys),
		Starts:      uint32(r.cfg.Seen.Starts(peer.Node, now)),
		Assignments: r.cfg.Assigner.ExchangeDigest(ctx, peer.Node, req.Assignments),
		NextRoot:    r.cfg.NextRoot.Pending(),
		Level:       store.Features(),
	}

	if resp.Leader == r.cfg.Self.ID() {
		resp.Dial = uint8(r.cfg.Reach.Of(peer.Node).Dial) // whether the leader can connect to the host
	}
	if trust.NewerThan(req.TrustEpoch, req.TrustVersion) {
		resp.Trust = trust.Raw()
	}

	// Raft does not contact a member after its removal from the quorum, so the heartbeat reply tells it.
	resp.Outside = req.Quorum && r.cfg.Member.Raft.Outside(peer.Node)
	hostListComplete := r.changes.Answer(store, req, resp) // adds the host list's changes to resp

	// Only a host with nothing left to exchange can be excused from heartbeats.
	settled := hostListComplete && !fetchingInventory && isUneventful(req, resp)
	finish(resp, settled)
	return resp, nil
}

// isUneventful reports whether a heartbeat shows a stable host that has a leader and is up to date.
func isUneventful(req *rpc.HeartbeatRequest, resp *rpc.HeartbeatResponse) bool {
	switch {
	case resp.Leader == "":
		return false
	case resp.Trust != nil, resp.Keys != nil:
		return false // the host is only now getting trust.json or the gossip keys
	case resp.Clones != nil, resp.Starts >= fleet.UnstableStarts:
		return false // the host is cloned, or its agent keeps restarting
	case req.Assignments == nil:
		return true // the host does not run associations
	}

	// Equal digests mean that the host has the associations that are assigned to it.
	return resp.Assignments != nil && *resp.Assignments == *req.Assignments
}

// newExcuses returns the part that excuses the hosts of a large fleet from unchanged heartbeats.
func (r *Responder) newExcuses() *quiet.Voter {
	return quiet.NewVoter(quiet.Config{
		RPC:          r.cfg.Member.RPC,
		Seen:         r.cfg.Seen,
		Now:          r.cfg.Now,
		HostsPerBeat: r.cfg.HostsPerBeat,
		News:         r.heartbeatNews,
		Hosts: func() int {
			if r.cfg.View.HeartbeatInterval() == liveness.HeartbeatInterval {
				return r.cfg.Member.Store().NodeCount()
			}
			return 0 // no host is excused
		},
	})
}

// heartbeatNews returns what all hosts must learn from heartbeat responses without delay. New
// and changed hosts can wait, because gossip spreads their addresses.
//
// Package quiet only compares the result with the previous one, so every field must be comparable.
func (r *Responder) heartbeatNews() any {
	store := r.cfg.Member.Store()
	return struct {
		trust    *identity.Trust
		keys     *state.GossipKeys
		removal  uint64
		leader   fleet.NodeID
		level    uint32
		nextRoot string
	}{
		trust:    store.Trust(),
		keys:     store.GossipKeys(),
		removal:  r.changes.LastRemoval(store),
		leader:   r.cfg.Member.Raft.Leader(),
		level:    store.Features(),
		nextRoot: string(wire.MustMarshal(r.cfg.NextRoot.Pending())),
	}
}
