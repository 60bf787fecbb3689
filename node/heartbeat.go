package node

import (
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/presence"
	"fleet/node/peer/rpc"
	"fleet/raftfsm/entry"
)

// voterSaid is what is kept of the last answer to a heartbeat.
type voterSaid struct {
	starts uint32   // of this host in the last ten minutes
	clones []string // where other hosts with this identity are heard from
}

// Heartbeat tells one voter that this host is there and takes what is new.
func (n *Node) Heartbeat(ctx context.Context, voter fleet.NodeID) (time.Time, error) {
	if gone := n.gone.Load(); gone != nil {
		return time.Time{}, errGone(gone)
	}
	said, err := n.askVoter(ctx, voter)
	n.heard.Note(voter, n.cfg.Now(), err)
	return said, err
}

func (n *Node) askVoter(ctx context.Context, voter fleet.NodeID) (time.Time, error) {
	trust, half := n.trust.Load(), n.member.Load()
	req := &rpc.HeartbeatRequest{
		Version: n.cfg.Version, TrustVersion: trust.Version, TrustEpoch: trust.Epoch, ViewIndex: n.view.At(voter, trust.VoterIDs()), Boot: n.boot, Warnings: n.warnings(),
		Quorum:  n.seated(half),
		Program: n.program.Digest(),
		Keys:    n.ringKeys.Wanted(),

		Inventory: n.inventory.Digest(), Assignments: n.assignments.Digest(), Unpacks: true, Level: entry.MaxLevel,
	}
	rand.Read(req.Nonce[:])
	sent := n.cfg.Now()
	resp, err := rpc.MethodHeartbeat.Call(ctx, n.rpc, rpc.QuorumHost(voter), req)
	if told, ok := errors.AsType[*fleet.Error](err); ok && told.Code == fleet.CodeNotOfQuorum {
		// It voted once, and knows who does now.
		return time.Time{}, errors.Join(err, n.exchangeTrust(ctx, n.rpc, rpc.Agent(voter)))
	}
	if err == nil {
		err = resp.Unpack()
	}
	if err != nil {
		return time.Time{}, err
	}
	if resp.Nonce != req.Nonce {
		return time.Time{}, fleet.Errorf(fleet.Invalid, "%s answered another heartbeat", voter)
	}
	if len(resp.Trust) > 0 {
		if err := n.setTrust(resp.Trust); err != nil {
			n.log.Warn("trust.json from a voter not taken", "peer", voter, "err", err)
		}
	}
	n.nextRoot.Heard(voter, resp.NextRoot)
	n.ringKeys.Take(resp.Keys, req.Keys)
	n.said.Store(&voterSaid{resp.Starts, resp.Clones})
	n.walls.Heard(voter, time.Unix(0, resp.Time-resp.Ahead), sent)
	if n.view.Merge(voter, resp) {
		n.recheck()
	}
	if req.Quorum {
		n.heardOutside(half, voter, resp)
	}
	n.takeName()
	n.assignments.Heard(voter, resp.Assignments)
	if n.view.Leads(voter, n.trust.Load().K) && n.inbound.set(presence.Dial(resp.Dial)) {
		n.log.Info("the leader has dialled this host", "answered", presence.Dial(resp.Dial) == presence.Answers)
	}
	n.heard.Runs(voter, resp.Version, n.cfg.Now())
	if len(resp.NodeRecord) > 0 {
		n.setRecord(resp.NodeRecord)
	}
	if err := n.savePeers(); err != nil {
		n.log.Warn("addresses of the quorum not written down", "err", err)
	}
	n.life.Begin()
	return time.Unix(0, resp.Time), nil
}

// takeName follows the registry's name for this host, and writes it down for a
// start without the quorum.
func (n *Node) takeName() {
	name, was := n.view.Name(n.info.Node), n.Name()
	if name == "" || name == was {
		return
	}
	n.nodeName.Store(&name)
	n.log.Info("this host has another name now", "name", name, "was", was)
	if err := n.dir.SaveName(n.info, name); err != nil {
		n.log.Warn("name not written down", "err", err)
	}
}

// warnings says what is wrong with this host, as codes.
func (n *Node) warnings() []string {
	var codes []string
	for _, w := range n.hostWarnings() {
		if len(codes) < rpc.MaxWarnings && !slices.Contains(codes, w.Code) {
			codes = append(codes, w.Code)
		}
	}
	return codes
}

// answerHeartbeat is a voter's side of a heartbeat.
func (m *member) answerHeartbeat(ctx context.Context, peer identity.Peer, req *rpc.HeartbeatRequest) (*rpc.HeartbeatResponse, error) {
	store := m.fsm.Store()
	if store.Node(peer.Node) == nil {
		return nil, fleet.Errorf(fleet.Unavailable, "%s is not in this voter's copy of the registry", peer.Node)
	}
	now := m.n.cfg.Now()
	if before, heard := m.n.seen.Get(peer.Node); !heard || before.Boot != req.Boot || before.Source != peer.Source || !m.n.Live(before) {
		m.rpc.Undialled(peer.Node)
	}
	m.n.callsFrom(peer)
	trust := store.Trust()
	if req.Level < entry.RecoveryLevel && trust.Succession != nil {
		trust, req.Warnings = trust.Legacy(), append(req.Warnings[:min(len(req.Warnings), rpc.MaxWarnings-1)], fleet.WarnRootKeyOutdated)
	}
	m.n.seen.Record(peer.Node, presence.Seen{
		LastSeen: now, Version: req.Version, Program: req.Program, Boot: req.Boot, Source: peer.Source, Trust: req.TrustVersion, Warnings: req.Warnings, Keys: req.Keys,
		Associations: req.Assignments != nil,
	})
	m.n.seen.Hear(peer.Node, req.Boot, peer.Source, now)
	m.puller.Heard(peer.Node, req.Inventory)
	stamp := m.Stamp()
	resp := &rpc.HeartbeatResponse{
		Nonce: req.Nonce, Time: stamp.UnixNano(), Ahead: int64(m.aheadOfClock(stamp)), Leader: m.quorum.Leader(), Clones: m.n.seen.Clones(peer.Node, now), Version: m.n.cfg.Version,
		Keys: m.gossipKeys.For(req.Keys), Starts: uint32(m.n.seen.Starts(peer.Node, now)),
		Assignments: m.assigner.Heard(ctx, peer.Node, req.Assignments), NextRoot: m.n.nextRoot.Pending(),
	}
	if resp.Leader == m.n.info.Node {
		resp.Dial = uint8(m.reach.Of(peer.Node).Dial)
	}
	if trust.NewerThan(req.TrustEpoch, req.TrustVersion) {
		resp.Trust = trust.Raw()
	}
	resp.Outside = req.Quorum && m.quorum.Outside(peer.Node)
	m.changes.Answer(store, req, resp)
	return resp, nil
}

// presence is what this voter heard of the hosts, and how it gets to them.
func (m *member) presence() *rpc.PresenceResponse {
	seen, now := m.n.seen.All(), m.n.cfg.Now()
	resp := &rpc.PresenceResponse{Rows: make([]rpc.PresenceRow, 0, len(seen))}
	add := func(row rpc.PresenceRow) {
		reach := m.reach.Of(row.ID)
		row.Reverse, row.Dial = reach.Reverse, uint8(reach.Dial)
		resp.Rows = append(resp.Rows, row)
	}
	for id, s := range seen {
		add(rpc.PresenceRow{ID: id, Associations: s.Associations, LastSeen: s.LastSeen.UnixNano(), Version: s.Version, Program: s.Program, Warnings: s.Warnings, Keys: s.Keys, Starts: uint32(m.n.seen.Starts(id, now)), Clones: m.n.seen.Clones(id, now)})
	}
	for _, id := range m.rpc.Reversed() { // it may have told others that it is there
		if _, heard := seen[id]; !heard {
			add(rpc.PresenceRow{ID: id})
		}
	}
	return resp
}
