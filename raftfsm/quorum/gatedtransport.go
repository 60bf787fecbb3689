package quorum

// This file connects the rollback check to Raft's transport. A voter whose store was replaced with an
// older copy must not vote or acknowledge entries. A host therefore takes part in Raft only once it is
// "admitted", which means that its peers have confirmed that it lost nothing; see rollback.go.
//
// To do the same for them, it keeps a mark for each peer: the highest progress seen in their RPCs.

import (
	"errors"
	"io"
	"slices"

	"github.com/hashicorp/raft"

	"fleet/node/fleet"
)

// errNotAdmitted fails all incoming and outgoing Raft RPCs until this host passes the rollback check.
var errNotAdmitted = errors.New("this host is waiting for the other voters to confirm that its data was not rolled back")

// gatedTransport blocks Raft RPCs in both directions until this host is admitted, and records
// the peers' progress from the RPCs.
type gatedTransport struct {
	provingTransport
	q   *Quorum
	rpc chan raft.RPC
}

// Consumer returns the channel of incoming RPCs.
func (t gatedTransport) Consumer() <-chan raft.RPC { return t.rpc }

// forward passes incoming RPCs to Raft, or rejects them if this host is not admitted yet.
func (t gatedTransport) forward() {
	for {
		select {
		case r := <-t.provingTransport.Consumer():
			t.forwardOne(r)
		case <-t.q.ctx.Done():
			return
		case <-t.q.dead:
			return
		}
	}
}

func (t gatedTransport) forwardOne(r raft.RPC) {
	if !t.q.admission.opened() {
		r.Respond(nil, errNotAdmitted)
		return
	}

	t.recordSender(r.Command)
	select {
	case t.rpc <- r:
	case <-t.q.ctx.Done():
		r.Respond(nil, raft.ErrRaftShutdown)
	case <-t.q.dead:
		r.Respond(nil, raft.ErrRaftShutdown)
	}
}

// SetHeartbeatHandler sets the fast-path heartbeat handler, which bypasses Raft's main loop.
func (t gatedTransport) SetHeartbeatHandler(answer func(raft.RPC)) {
	t.provingTransport.SetHeartbeatHandler(func(r raft.RPC) {
		if !t.q.admission.opened() {
			r.Respond(nil, errNotAdmitted)
			return
		}
		answer(r)
	})
}

// recordSender records the sender's progress from a request. A leader persists entries before sending
// them, and a candidate persists its term. A pre-vote proves nothing, because its term is
// tentative.
func (t gatedTransport) recordSender(request any) {
	switch r := request.(type) {
	case *raft.AppendEntriesRequest:
		lastIndex := r.PrevLogEntry + uint64(len(r.Entries))
		t.q.marks.update(fleet.NodeID(r.ID), func(m *mark) { m.recordAck(r.Term, lastIndex) })
	case *raft.InstallSnapshotRequest:
		t.q.marks.update(fleet.NodeID(r.ID), func(m *mark) { m.recordAck(r.Term, r.LastLogIndex) })
	case *raft.RequestVoteRequest:
		t.q.marks.update(fleet.NodeID(r.ID), func(m *mark) { m.recordTerm(r.Term) }) // the candidate's own vote may not be persisted yet
	}
}

// RequestVote asks for a vote.
func (t gatedTransport) RequestVote(id raft.ServerID, target raft.ServerAddress,
	req *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	if !t.q.admission.opened() {
		return errNotAdmitted
	}
	if err := t.provingTransport.RequestVote(id, target, req, resp); err != nil {
		return err
	}

	t.q.marks.update(fleet.NodeID(id), func(m *mark) {
		m.recordTerm(resp.Term)
		if resp.Granted {
			m.recordVote(req.Term)
		}
	})
	return nil
}

// RequestPreVote asks whether a vote would be given.
func (t gatedTransport) RequestPreVote(id raft.ServerID, target raft.ServerAddress,
	req *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	if !t.q.admission.opened() {
		return errNotAdmitted
	}
	return t.provingTransport.RequestPreVote(id, target, req, resp)
}

// errRolledBack replaces the response of a voter that lost acknowledged entries, so that Raft
// does not count it.
var errRolledBack = errors.New("the store of this voter is older than what it acknowledged")

// errFormerAddress replaces the response of a member whose key was recorded while the request was on its way.
// Raft then repeats the request. With the response, it would read the member's record without a lock,
// and race with the leader's update of that record (compare hashicorp/raft#681).
var errFormerAddress = errors.New("the member's key was recorded during the request")

// isFormerAddress reports whether a member of the configuration now has another address.
func (t gatedTransport) isFormerAddress(id raft.ServerID, target raft.ServerAddress) bool {
	servers := t.q.raft.GetConfiguration().Configuration().Servers
	return slices.ContainsFunc(servers, func(s raft.Server) bool { return s.ID == id && s.Address != target })
}

// AppendEntries sends entries and heartbeats.
func (t gatedTransport) AppendEntries(id raft.ServerID, target raft.ServerAddress,
	req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	// A sole voter elects itself before it is admitted. If its peers saw that new term, they would take
	// the progress that it read at startup for a rollback.
	if !t.q.admission.opened() {
		return errNotAdmitted
	}
	if err := t.provingTransport.AppendEntries(id, target, req, resp); err != nil {
		return err
	}

	if isHeartbeat(req) {
		return nil // heartbeat responses can arrive out of order with replication responses
	}

	peer := fleet.NodeID(id)
	var lostEntries bool
	t.q.marks.update(peer, func(m *mark) { lostEntries = m.recordAppend(req, resp) })

	// The follower has new entries, so it may now be told that they are committed; see commits.go.
	if resp.Success && len(req.Entries) > 0 {
		t.q.signalCommit()
	}
	if !lostEntries {
		if t.isFormerAddress(id, target) {
			return errFormerAddress
		}
		return nil
	}

	if voters, _, err := t.q.voters(); err == nil && !slices.Contains(voters, peer) {
		t.q.marks.keep(voters) // the host is no longer a voter, and is rejoining with a new store
		return nil
	}
	t.q.log.Warn("a voter has lost log entries that it had acknowledged", "peer", string(id))
	return errRolledBack
}

// recordAppend records a peer's response to AppendEntries. It reports whether the peer's log ends
// before an entry that it acknowledged in this very term.
func (m *mark) recordAppend(req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) (lostEntries bool) {
	sameTerm := resp.Term == req.Term
	switch {
	case sameTerm && resp.Success:
		m.recordAck(req.Term, req.PrevLogEntry+uint64(len(req.Entries)))
	case sameTerm && m.ackTerm == req.Term && resp.LastLog < m.ack:
		m.rolledBack = true
		return true
	default:
		m.recordTerm(resp.Term)
	}
	return false
}

// InstallSnapshot sends a snapshot.
func (t gatedTransport) InstallSnapshot(id raft.ServerID, target raft.ServerAddress,
	req *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	if !t.q.admission.opened() {
		return errNotAdmitted
	}
	if err := t.provingTransport.InstallSnapshot(id, target, req, resp, data); err != nil {
		return err
	}

	if resp.Success && resp.Term == req.Term {
		t.q.marks.update(fleet.NodeID(id), func(m *mark) { m.recordAck(req.Term, req.LastLogIndex) })
	}
	return nil
}
