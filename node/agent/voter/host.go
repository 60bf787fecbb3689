package voter

import (
	"context"
	"io"
	"log/slog"
	"net"
	"time"

	"fleet/node/cluster/audit"
	"fleet/node/cluster/crosscheck"
	"fleet/node/command/runcmd"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/presence"
	"fleet/node/peer/rpc"
	"fleet/node/system/blob"
	"fleet/node/system/disk"
	"fleet/node/transport"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/quorum"
	"fleet/raftfsm/state"
)

// This file has the methods that a voter offers to its parts. Each part declares an interface
// with the methods that it uses.

// presence returns the heartbeat state and reachability of each host, as seen by this voter.
func (v *Voter) presence() *rpc.PresenceResponse {
	return v.cfg.Seen.Export(v.cfg.Now(), v.Member.RPC.Reversed(), v.reach.Of)
}

// Store returns this host's copy of the replicated state. The store can be replaced, so do not
// cache it.
func (v *Voter) Store() *state.Store { return v.Member.Store() }

// Read returns the store once it includes every entry committed before the call.
func (v *Voter) Read(ctx context.Context) (*state.Store, error) {
	if !v.Checks.Confirmed() {
		return nil, crosscheck.ErrUnconfirmed
	}
	return v.StateWriter.Read(ctx, false)
}

// Propose appends an entry to the log on the leader, and returns the result of Apply.
func (v *Voter) Propose(ctx context.Context, body entry.Body) (raftfsm.Answer, error) {
	return v.StateWriter.Propose(ctx, body)
}

// Presence returns the voters' combined heartbeat state for all hosts.
func (v *Voter) Presence(ctx context.Context) map[fleet.NodeID]presence.Seen {
	return v.StateWriter.Presence(ctx)
}

// Eligible lists the hosts that store the log and do not vote.
func (v *Voter) Eligible(ctx context.Context) ([]fleet.NodeID, error) {
	return v.StateWriter.Eligible(ctx)
}

// Detail returns the steps and outputs of a finished invocation.
func (v *Voter) Detail(ctx context.Context, c *fleet.Command, row *fleet.Invocation) (*runcmd.Detail, error) {
	return v.StateWriter.Detail(ctx, c, row)
}

// Blob returns an output produced by a host.
func (v *Voter) Blob(ctx context.Context, host fleet.NodeID, d fleet.Digest) (io.ReadCloser, error) {
	return v.StateWriter.Blob(ctx, host, d)
}

// Trail returns this voter's copy of the audit trail.
func (v *Voter) Trail() *audit.Store { return v.audit.Store }

// Notes returns the recorder that adds this voter's observations to the audit trail.
func (v *Voter) Notes() *audit.Notes { return v.audit.Notes }

// FSM returns the local Raft state machine.
func (v *Voter) FSM() *raftfsm.FSM { return v.Member.FSM }

// Quorum returns this host's Raft instance.
func (v *Voter) Quorum() *quorum.Quorum { return v.Member.Raft }

// Histories returns the store of archived invocations of finished commands.
func (v *Voter) Histories() *blob.Store { return v.histories }

// FetchHistory fetches a command's archived invocations from another quorum member.
func (v *Voter) FetchHistory(ctx context.Context, c *fleet.Command) error {
	return v.StateWriter.FetchHistory(ctx, c)
}

// ForgetHistory clears the cache of archived invocations.
func (v *Voter) ForgetHistory() { v.StateWriter.ForgetHistory() }

// QuorumKey returns the key that this voter signs with. It is zero, and signs nothing, while the
// voter's state is unconfirmed.
func (v *Voter) QuorumKey() identity.PrivateKey {
	if !v.Checks.Confirmed() {
		return identity.PrivateKey{}
	}
	return v.Member.Key
}

// QuorumRPC returns the client that calls other hosts with this host's quorum identity.
func (v *Voter) QuorumRPC() *rpc.Client { return v.Member.RPC }

// HandOver transfers leadership if this host is the leader.
func (v *Voter) HandOver(ctx context.Context) {
	if v.Member.Raft.Leader() != v.ID() {
		return
	}
	if err := v.Member.Raft.TransferLeadership(ctx); err != nil {
		v.cfg.Logger.Debug("cannot transfer leadership", "err", err)
	}
}

// AbsentVoter returns another voter that does not answer or is about to reboot, or "".
func (v *Voter) AbsentVoter(ctx context.Context) fleet.NodeID {
	for _, id := range v.OtherVoters() {
		if !v.Member.StaysUp(ctx, id) {
			return id
		}
	}
	return ""
}

// PatchState asks a host for its patching state.
func (v *Voter) PatchState(ctx context.Context, id fleet.NodeID, req *rpc.PatchStateRequest) (*rpc.PatchStateResponse, error) {
	return rpc.MethodPatchState.Call(ctx, v.Member.RPC, rpc.Agent(id), req)
}

// DrainState asks a host whether associations keep it out of service.
func (v *Voter) DrainState(ctx context.Context, id fleet.NodeID) (*rpc.DrainStateResponse, error) {
	return rpc.MethodDrainState.Call(ctx, v.Member.RPC, rpc.Agent(id), &rpc.Empty{})
}

// SetConditions commits the notes that change a condition.
func (v *Voter) SetConditions(ctx context.Context, notes []entry.Note) error {
	return v.Notes().SetConditions(ctx, notes)
}

// OtherVoters returns all voters except this host.
func (v *Voter) OtherVoters() []fleet.NodeID { return v.Member.OtherVoters() }

// Stamp returns the current fleet time according to this quorum member.
func (v *Voter) Stamp() time.Time { return v.Member.Stamp() }

// Ahead returns how far fleet time is ahead of this host's clock.
func (v *Voter) Ahead() time.Duration { return v.Member.Ahead() }

// History returns the archived rows of a finished command. They must not be changed.
func (v *Voter) History(ctx context.Context, c *fleet.Command) ([]fleet.Invocation, error) {
	return v.StateWriter.History(ctx, c)
}

// Sessions returns one page of the session summaries of all voters.
func (v *Voter) Sessions(ctx context.Context, q *fleet.ListSessionSummariesRequest) (*fleet.ListSessionSummariesResult, error) {
	return v.recordings.List(ctx, q)
}

// CompleteRecording writes the encrypted recording of a session, unless unreachable voters
// may have more of it.
func (v *Voter) CompleteRecording(ctx context.Context, id fleet.CommandID, to io.Writer) error {
	return v.recordings.ReadComplete(ctx, id, to)
}

// MasksOutput reports whether a host is known to mask secrets itself. Those of release 0.6.0 do not, and
// they lack every capability that came with masking.
func (v *Voter) MasksOutput(host fleet.NodeID) bool {
	return host == v.ID() || !v.Heard(host).Capabilities.Lacks(fleet.CanOpenInput)
}

// GrantedSecrets returns the values of the secrets that a host may read.
func (v *Voter) GrantedSecrets(host fleet.NodeID) ([][]byte, error) {
	return v.keyring.GrantedSecrets(host)
}

// ID is the host's node ID.
func (v *Voter) ID() fleet.NodeID { return v.cfg.Self.ID() }

// Name is the host's name.
func (v *Voter) Name() string { return v.cfg.Self.Name() }

// Fleet returns the ID of the host's fleet.
func (v *Voter) Fleet() fleet.ID { return v.cfg.Self.Fleet() }

// File returns the path of name in the data directory.
func (v *Voter) File(name string) string { return v.cfg.Self.File(name) }

// Log returns the logger for a component.
func (v *Voter) Log(component string) *slog.Logger { return v.cfg.Self.Log(component) }

// Now returns the local time, which may be skewed.
func (v *Voter) Now() time.Time { return v.cfg.Self.Now() }

// Version returns the version of the binary.
func (v *Voter) Version() string { return v.cfg.Version }

// Trust is the newest trust.json that the host has.
func (v *Voter) Trust() *identity.Trust { return v.cfg.Self.Trust() }

// TrustChanged returns a channel that is closed at the next update of trust.json.
func (v *Voter) TrustChanged() <-chan struct{} { return v.cfg.Trust.TrustChanged() }

// RootKeys returns the former root keys and the current one.
func (v *Voter) RootKeys() []fleet.PublicKey { return v.cfg.Self.RootKeys() }

// Voters returns the voters listed in trust.json.
func (v *Voter) Voters() []fleet.NodeID { return v.cfg.Self.Voters() }

// NameOf is the name of any host, or its ID where the name is not known.
func (v *Voter) NameOf(id fleet.NodeID) string { return v.cfg.View.NameOf(id) }

// Leader returns the current leader, or "" if none is known.
func (v *Voter) Leader() fleet.NodeID { return v.cfg.View.Leader() }

// Leads reports whether this host is currently the leader.
func (v *Voter) Leads() bool { return v.cfg.View.Leads() }

// Heard returns the last heartbeat state that this quorum member recorded for a host.
func (v *Voter) Heard(node fleet.NodeID) presence.Seen { return v.cfg.View.Heard(node) }

// Live reports whether a host has sent a heartbeat recently.
func (v *Voter) Live(seen presence.Seen) bool { return v.cfg.View.Live(seen) }

// LostAfter is how long after its last heartbeat a host counts as offline.
func (v *Voter) LostAfter() time.Duration { return v.cfg.View.LostAfter() }

// RPC returns the client that calls other hosts with this host's agent identity.
func (v *Voter) RPC() *rpc.Client { return v.cfg.RPC }

// Listener returns the listener for one protocol on the shared port.
func (v *Voter) Listener(p transport.Proto) net.Listener { return v.cfg.Transport.Listener(p) }

// Blobs returns the output store. Outputs may be evicted to stay within the disk budget.
func (v *Voter) Blobs() *blob.Store { return v.cfg.Disk.Blobs }

// Disk returns this host's disk budget.
func (v *Voter) Disk() *disk.Budget { return v.cfg.Disk.Budget }
