package node

import (
	"context"
	"io"
	"slices"
	"time"

	"fleet/node/cluster/audit"
	"fleet/node/cluster/crosscheck"
	"fleet/node/cluster/enrol"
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

// issuerDue reports whether a certificate is to be renewed because the key that
// issued it is being taken out of use: from a day after that on, spread over
// three days by the host. The key counts for seven (enrol.IssuerOverlap).
func issuerDue(node fleet.NodeID, trust *identity.Trust, issuer fleet.PublicKey, now time.Time) bool {
	for _, i := range trust.Issuers {
		if i.Key == issuer {
			spread := time.Duration(fleet.Sum([]byte(node))[1]) * (3 * 24 * time.Hour) / 256
			return i.Until != 0 && now.After(time.Unix(0, i.Until).Add(24*time.Hour-enrol.IssuerOverlap+spread))
		}
	}
	return true
}

// issuing is what this host signs the certificates of agents with.
func (m *member) issuing() (*enrol.Issuing, error) {
	store := m.fsm.Store()
	trust, issuer := store.Trust(), m.issuer.Load()
	if trust == nil || !trust.Issuer(issuer.Key.Public(), m.n.cfg.Now()) {
		return nil, fleet.Errorf(fleet.Unavailable, "this host is not a voter yet: its issuing key is not in trust.json")
	}
	info := store.Fleet()
	return &enrol.Issuing{
		FleetName: info.Name, Key: issuer.Key, Issuer: issuer.Chain[0], Root: issuer.Chain[len(issuer.Chain)-1],
		Trust: trust.Raw(), LegacyTrust: trust.Legacy().Raw(), RootPin: trust.Succession.Pin(), GossipKeys: store.GossipKeys().Raw(),
	}, nil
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

// Store is this host's copy of what was decided. It may be replaced: it is asked for
// each time.
func (m *member) Store() *state.Store { return m.fsm.Store() }

// Read is Store once it has all that was decided when Read was called.
func (m *member) Read(ctx context.Context) (*state.Store, error) {
	if !m.checks.Confirmed() {
		return nil, crosscheck.ErrUnconfirmed
	}
	return m.control.Read(ctx, false)
}

// Propose writes an entry into the log, on the leader, and gives what Apply said.
func (m *member) Propose(ctx context.Context, body entry.Body) (raftfsm.Answer, error) {
	return m.control.Propose(ctx, body)
}

// Presence is what the voters heard of the hosts.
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

// Blob returns an output that a host made.
func (m *member) Blob(ctx context.Context, host fleet.NodeID, d fleet.Digest) (io.ReadCloser, error) {
	return m.control.Blob(ctx, host, d)
}

// Trail returns this voter's copy of the audit trail.
func (m *member) Trail() *audit.Store { return m.audit.Store }

// Notes takes what this voter observes into the audit trail.
func (m *member) Notes() *audit.Notes { return m.audit.Notes }

// FSM is what applies the log here.
func (m *member) FSM() *raftfsm.FSM { return m.fsm }

// Quorum is this host's part in Raft.
func (m *member) Quorum() *quorum.Quorum { return m.quorum }

// Histories are the sealed rows of ended commands.
func (m *member) Histories() *blob.Store { return m.histories }

// FetchHistory gets those of a command from another host of the quorum.
func (m *member) FetchHistory(ctx context.Context, c *fleet.Command) error {
	return m.control.FetchHistory(ctx, c)
}

// ForgetHistory forgets what was read of them.
func (m *member) ForgetHistory() { m.control.ForgetHistory() }

// QuorumKey returns the key that this voter signs with. It is zero, and signs nothing, while the
// voter's state is unconfirmed.
func (m *member) QuorumKey() identity.PrivateKey {
	if !m.checks.Confirmed() {
		return identity.PrivateKey{}
	}
	return m.key
}

// QuorumRPC calls other hosts as one of the quorum.
func (m *member) QuorumRPC() *rpc.Client { return m.rpc }

// HandOver gives leadership away, if this host has it.
func (m *member) HandOver(ctx context.Context) {
	if m.quorum.Leader() != m.n.info.Node {
		return
	}
	if err := m.quorum.TransferLeadership(ctx); err != nil {
		m.n.log.Debug("leadership not handed over", "err", err)
	}
}

// AbsentVoter returns another voter that does not answer or is about to reboot, or "".
func (m *member) AbsentVoter(ctx context.Context) fleet.NodeID {
	for _, id := range m.OtherVoters() {
		if !m.staysUp(ctx, id) {
			return id
		}
	}
	return ""
}

// PatchState asks a host what patching has done to it.
func (m *member) PatchState(ctx context.Context, id fleet.NodeID, req *rpc.PatchStateRequest) (*rpc.PatchStateResponse, error) {
	return rpc.MethodPatchState.Call(ctx, m.rpc, rpc.Agent(id), req)
}

// PatchHarm reads from a host's inventory what patching has done to it.
func (m *member) PatchHarm(ctx context.Context, id fleet.NodeID) (drained, stopped string, err error) {
	return m.facts.PatchHarm(ctx, id)
}

// SetConditions commits the notes that change a condition.
func (m *member) SetConditions(ctx context.Context, notes []entry.Note) error {
	return m.Notes().SetConditions(ctx, notes)
}

// run is life.Run for a part that ends with the member. It ends before, with an
// error, only as a part of the host does.
func (m *member) run(component string, part func(ctx context.Context) error) {
	m.running.Add(1)
	started := m.n.life.Run(component, func(context.Context) error {
		defer m.running.Done()
		err := part(m.ctx)
		if err != nil && m.ctx.Err() != nil {
			m.n.log.Debug("part ended with the quorum half", "component", component, "err", err)
			return nil
		}
		return err
	})
	if !started {
		m.running.Done()
	}
}

// OtherVoters are the voters besides this host.
func (m *member) OtherVoters() []fleet.NodeID {
	return slices.DeleteFunc(m.n.Voters(), func(id fleet.NodeID) bool { return id == m.n.info.Node })
}

// applied asks another host of the quorum how far it has applied the log.
func (m *member) applied(ctx context.Context, node fleet.NodeID) (uint64, error) {
	resp, err := rpc.MethodApplied.Call(ctx, m.rpc, rpc.QuorumHost(node), &rpc.Empty{})
	if err != nil {
		return 0, err
	}
	return resp.Index, nil
}

// askVouch asks another host of the quorum what this one's store lacks.
func (m *member) askVouch(ctx context.Context, node fleet.NodeID, s quorum.Standing) (string, error) {
	resp, err := rpc.MethodVouch.Call(ctx, m.rpc, rpc.QuorumHost(node), &rpc.VouchRequest{Term: s.Term, Index: s.Index, Vote: s.Vote})
	if err != nil {
		return "", err
	}
	return resp.Missing, nil
}

// followIssuer takes a waiting issuing key into use once trust.json names it.
func (m *member) followIssuer(trust *identity.Trust) error {
	m.issuerMu.Lock()
	defer m.issuerMu.Unlock()
	next, err := m.n.dir.LoadIdentity(enrol.NextIssuer)
	if err != nil {
		return nil //nolint:nilerr // none waits, or it has no certificate yet
	}
	if !slices.Contains(trust.Issuers, identity.TrustIssuer{Node: m.n.info.Node, Key: next.Key.Public()}) {
		return nil
	}
	if err := m.n.dir.UseNextIssuer(); err != nil {
		return err
	}
	m.issuer.Store(next)
	m.n.log.Info("new issuing key in use", "key", next.Key.Public().Fingerprint())
	return nil
}

// staysUp reports whether another voter answers and is not about to reboot.
func (m *member) staysUp(ctx context.Context, id fleet.NodeID) bool {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	resp, err := rpc.MethodApplied.Call(ctx, m.rpc, rpc.QuorumHost(id), &rpc.Empty{})
	return err == nil && !resp.Rebooting
}

// expires is when the quorum certificate ends; zero once this host has none.
func (m *member) expires() time.Time {
	cert := m.n.quorumTLS.Load()
	if cert == nil {
		return time.Time{}
	}
	return cert.Leaf.NotAfter
}
