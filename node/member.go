package node

import (
	"context"
	"io"
	"time"

	"fleet/node/cluster/audit"
	"fleet/node/cluster/crosscheck"
	"fleet/node/command/runcmd"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/presence"
	"fleet/node/peer/rpc"
	"fleet/node/system/blob"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/quorum"
	"fleet/raftfsm/state"
)

// presence returns the heartbeat state and reachability of each host, as seen by this voter.
func (m *member) presence() *rpc.PresenceResponse {
	return m.n.seen.Export(m.n.cfg.Now(), m.Member.RPC.Reversed(), m.reach.Of)
}

// Store returns this host's copy of the replicated state.
func (m *member) Store() *state.Store { return m.Member.Store() }

// Read returns the store once it includes every entry committed before the call.
func (m *member) Read(ctx context.Context) (*state.Store, error) {
	if !m.checks.Confirmed() {
		return nil, crosscheck.ErrUnconfirmed
	}
	return m.control.Read(ctx, false)
}

// Propose appends an entry to the log on the leader, and returns the result of Apply.
func (m *member) Propose(ctx context.Context, body entry.Body) (raftfsm.Answer, error) {
	return m.control.Propose(ctx, body)
}

// Presence returns the voters' combined heartbeat state for all hosts.
func (m *member) Presence(ctx context.Context) map[fleet.NodeID]presence.Seen {
	return m.control.Presence(ctx)
}

// Eligible lists the hosts that store the log and do not vote.
func (m *member) Eligible(ctx context.Context) ([]fleet.NodeID, error) {
	return m.control.Eligible(ctx)
}

// Detail returns the steps and outputs of a finished invocation.
func (m *member) Detail(ctx context.Context, c *fleet.Command, row *fleet.Invocation) (*runcmd.Detail, error) {
	return m.control.Detail(ctx, c, row)
}

// Blob returns an output produced by a host.
func (m *member) Blob(ctx context.Context, host fleet.NodeID, d fleet.Digest) (io.ReadCloser, error) {
	return m.control.Blob(ctx, host, d)
}

// Trail returns this voter's copy of the audit trail.
func (m *member) Trail() *audit.Store { return m.audit.Store }

// Notes returns the recorder that adds this voter's observations to the audit trail.
func (m *member) Notes() *audit.Notes { return m.audit.Notes }

// FSM returns the local Raft state machine.
func (m *member) FSM() *raftfsm.FSM { return m.Member.FSM }

// Quorum returns this host's Raft instance.
func (m *member) Quorum() *quorum.Quorum { return m.Member.Raft }

// Histories returns the store of archived invocations of finished commands.
func (m *member) Histories() *blob.Store { return m.histories }

// FetchHistory fetches a command's archived invocations from another quorum member.
func (m *member) FetchHistory(ctx context.Context, c *fleet.Command) error {
	return m.control.FetchHistory(ctx, c)
}

// ForgetHistory clears the cache of archived invocations.
func (m *member) ForgetHistory() { m.control.ForgetHistory() }

// QuorumKey returns the key that this voter signs with. It is zero, and signs nothing, while the
// voter's state is unconfirmed.
func (m *member) QuorumKey() identity.PrivateKey {
	if !m.checks.Confirmed() {
		return identity.PrivateKey{}
	}
	return m.Member.Key
}

// QuorumRPC returns the client that calls other hosts with this host's quorum identity.
func (m *member) QuorumRPC() *rpc.Client { return m.Member.RPC }

// HandOver transfers leadership if this host is the leader.
func (m *member) HandOver(ctx context.Context) {
	if m.Member.Raft.Leader() != m.n.self.ID() {
		return
	}
	if err := m.Member.Raft.TransferLeadership(ctx); err != nil {
		m.n.log.Debug("cannot transfer leadership", "err", err)
	}
}

// AbsentVoter returns another voter that does not answer or is about to reboot, or "".
func (m *member) AbsentVoter(ctx context.Context) fleet.NodeID {
	for _, id := range m.OtherVoters() {
		if !m.Member.StaysUp(ctx, id) {
			return id
		}
	}
	return ""
}

// PatchState asks a host for its patching state.
func (m *member) PatchState(ctx context.Context, id fleet.NodeID, req *rpc.PatchStateRequest) (*rpc.PatchStateResponse, error) {
	return rpc.MethodPatchState.Call(ctx, m.Member.RPC, rpc.Agent(id), req)
}

// PatchHarm reads from a host's inventory whether patching left it drained or left services stopped.
func (m *member) PatchHarm(ctx context.Context, id fleet.NodeID) (drained, stopped string, err error) {
	return m.facts.PatchHarm(ctx, id)
}

// SetConditions commits the notes that change a condition.
func (m *member) SetConditions(ctx context.Context, notes []entry.Note) error {
	return m.Notes().SetConditions(ctx, notes)
}

// run is like life.Run for a component that stops with the member. If the component fails
// before then, the host stops, as for any other component.
func (m *member) run(component string, run func(ctx context.Context) error) {
	m.running.Add(1)
	started := m.n.life.Run(component, func(context.Context) error {
		defer m.running.Done()
		err := run(m.ctx)
		if err != nil && m.ctx.Err() != nil {
			m.n.log.Debug("quorum component returned an error while stopping", "component", component, "err", err)
			return nil
		}
		return err
	})
	if !started {
		m.running.Done()
	}
}

// OtherVoters returns all voters except this host.
func (m *member) OtherVoters() []fleet.NodeID { return m.Member.OtherVoters() }

// applied asks another quorum member for its applied index.
func (m *member) applied(ctx context.Context, node fleet.NodeID) (uint64, error) {
	resp, err := rpc.MethodApplied.Call(ctx, m.Member.RPC, rpc.QuorumHost(node), &rpc.Empty{})
	if err != nil {
		return 0, err
	}
	return resp.Index, nil
}

// askVouch asks another quorum member whether this host's Raft store has lost data.
func (m *member) askVouch(ctx context.Context, node fleet.NodeID, s quorum.Standing) (string, error) {
	req := &rpc.VouchRequest{Term: s.Term, Index: s.Index, Vote: s.Vote}
	resp, err := rpc.MethodVouch.Call(ctx, m.Member.RPC, rpc.QuorumHost(node), req)
	if err != nil {
		return "", err
	}
	return resp.Missing, nil
}

// Stamp returns the current fleet time according to this quorum member.
func (m *member) Stamp() time.Time { return m.Member.Stamp() }

// Ahead returns how far fleet time is ahead of this host's clock.
func (m *member) Ahead() time.Duration { return m.Member.Ahead() }
