package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"sync"

	"fleet/node/agent/admission"
	"fleet/node/agent/part"
	"fleet/node/agent/raftmember"
	"fleet/node/cluster/audit"
	"fleet/node/cluster/crosscheck"
	"fleet/node/cluster/enrol"
	"fleet/node/cluster/gossipkeys"
	"fleet/node/command/archive"
	"fleet/node/command/copies"
	"fleet/node/feature/keyring"
	"fleet/node/fleet"
	"fleet/node/peer/reach"
	"fleet/node/peer/rpc"
	"fleet/node/system/blob"
	"fleet/node/system/config"
	"fleet/node/transport"
	"fleet/raftfsm/entry"
)

// startMember starts this host's quorum services. fresh is true if the host has only just
// become a quorum member.
func (h *hostServices) startMember(fresh bool) error {
	quorumID, err := h.self.Dir().LoadIdentity(enrol.Quorum)
	if err != nil {
		return fmt.Errorf("quorum identity: %w", err)
	}
	issuer, err := h.self.Dir().LoadIssuer()
	if err != nil {
		return fmt.Errorf("issuing key: %w", err)
	}
	genesis, err := h.prepareStore()
	if err != nil {
		return err
	}

	m := quorumHalf{h, &member{n: h.system}}
	m.Member = raftmember.New(raftmember.Config{Self: h.self, Now: h.cfg.Now, Logger: h.log}, quorumID.Key, issuer, fresh)
	m.keyring = keyring.New(m)
	m.audit = audit.New(m, h.self.File(audit.Dir), cmp.Or(h.cfg.AuditRetention, config.DefaultAuditRetention))
	m.Member.FSM.SetTrail(m.audit)

	m.ctx, m.cancel = context.WithCancel(h.life.Context())
	m.Member.RPC = rpc.NewClient(h.addressBook.DialRPC(fleet.RoleQuorum))
	m.Member.RPC.UseRelays(m.OtherVoters)
	m.copies = copies.New(m)
	m.checks = crosscheck.New(m)
	m.reach = reach.New(m)
	m.gossipKeys = gossipkeys.NewRotation(m, h.fleetView.HeartbeatInterval(), h.keyGrace())

	m.Member.Raft, err = m.openRaft(genesis)
	if err != nil {
		err = errors.Join(err, m.Member.RPC.Close())
		m.cancel()
		if kind := fleet.KindOf(err); kind == fleet.Corrupt || kind == fleet.NotFound {
			return &refusedStore{err}
		}
		return err
	}

	m.histories, err = blob.Open(h.self.File("quorum/history"), archive.Room)
	if err != nil {
		err = errors.Join(err, m.Member.Raft.Close(m.ctx), m.Member.RPC.Close())
		m.cancel()
		return err
	}
	h.space.Budget.Part("history", m.histories.Used)

	m.buildControl()
	m.buildFeatures()
	m.buildServers()

	// Incoming requests use the member as soon as it is stored, so it must be complete by now.
	h.member.Store(m.member)
	m.start(genesis)
	h.quorumRole.FollowTrust(nil, h.self.Trust())
	return nil
}

func (m quorumHalf) start(genesis []byte) {
	m.run("quorum", func(ctx context.Context) error {
		<-ctx.Done()
		closing, cancel := context.WithTimeout(context.Background(), stopTimeout)
		defer cancel()
		end := m.Member.Raft.Close
		if m.abandon.Load() {
			end = m.Member.Raft.Abandon
		}
		return errors.Join(end(closing), m.Member.RPC.Close(), m.histories.Close())
	})

	m.run("leader", func(ctx context.Context) error {
		return m.Member.Raft.Lead(ctx, func(ctx context.Context) error { return m.lead(ctx, genesis) })
	})
	m.run("cancels", func(ctx context.Context) error {
		return m.delivery.Dispatcher.DeliverCancels(ctx, func() bool { return m.Member.Raft.Leader() == m.self.ID() })
	})
	m.run("trust", m.trust.FollowTrust)

	duplex := m.transport.Listener(transport.Duplex) // listen first, so that no host falls back to a reverse connection
	m.run("duplex", func(ctx context.Context) error { return m.Member.RPC.ServeDuplex(ctx, duplex, m.rpcServer) })
	m.run("reverse", func(ctx context.Context) error {
		return m.Member.RPC.ServeReverse(ctx, m.transport.Listener(transport.Reverse), admission.PeerOf)
	})

	m.run("heap", m.limitHeap)
	m.run("removals", m.trust.FollowRemovals)
	m.run("parts", func(ctx context.Context) error { return part.Run(ctx, m.parts) })
	m.run("api", func(ctx context.Context) error { return m.api.Serve(ctx, m.transport.Listener(transport.API)) })
}

// refusedStore is the error for a local Raft store that cannot be trusted.
type refusedStore struct{ error }

func (r *refusedStore) Unwrap() error { return r.error }

// lead runs the leader-only work until ctx is done.
func (m quorumHalf) lead(ctx context.Context, genesis []byte) error {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()

	if !m.Store().Fleet().Genesis {
		if genesis == nil {
			return fleet.Errorf(fleet.Corrupt,
				"this host is the leader, but its Raft log contains no fleet and there is no genesis file to create one")
		}
		a, err := m.control.Propose(ctx, &entry.Genesis{Payload: genesis})
		if err = errors.Join(err, a.Err); err != nil {
			return fmt.Errorf("create the fleet: %w", err)
		}
		m.n.log.Info("fleet created", "fleet", m.n.self.Info().Name)
	}

	// From now on a missing store means data loss. Remove the genesis file so that it cannot be
	// mistaken for a new fleet.
	if err := os.Remove(m.n.self.File(enrol.GenesisFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove genesis: %w", err)
	}

	m.n.beats.Kick()
	wg.Go(func() { m.control.Reconcile(ctx) })
	wg.Go(func() { m.trust.PushTrust(ctx) })
	wg.Go(func() { m.trust.ProbeOfflineVoters(ctx) })
	wg.Go(func() { m.trust.ProbeOfflineHosts(ctx) })
	wg.Go(func() { m.control.RaiseFeatures(ctx) })
	for _, p := range slices.Concat(m.n.parts, m.parts) {
		if p, ok := p.Part.(part.Leader); ok {
			wg.Go(func() { p.Lead(ctx) })
		}
	}
	return m.delivery.Dispatcher.Lead(ctx)
}
