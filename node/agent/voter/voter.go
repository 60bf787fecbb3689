// Package voter builds, starts and stops the services that run only on a quorum member: Raft, the
// API, command delivery and the quorum parts. An eligible host runs them too, but does not vote or
// sign.
package voter

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"fleet/gossip"
	"fleet/node/agent/addressbook"
	"fleet/node/agent/delivery"
	"fleet/node/agent/diskspace"
	"fleet/node/agent/fleetview"
	"fleet/node/agent/heartbeatreply"
	"fleet/node/agent/linkprobe"
	"fleet/node/agent/part"
	"fleet/node/agent/quorumrole"
	"fleet/node/agent/raftmember"
	"fleet/node/agent/self"
	"fleet/node/agent/trustexchange"
	"fleet/node/agent/truststore"
	"fleet/node/agent/votertrust"
	"fleet/node/api"
	"fleet/node/cluster/audit"
	"fleet/node/cluster/backup"
	"fleet/node/cluster/crosscheck"
	"fleet/node/cluster/enrollment"
	"fleet/node/cluster/gossipkeys"
	"fleet/node/cluster/rootrecovery"
	"fleet/node/cluster/scheduler"
	"fleet/node/cluster/statewriter"
	"fleet/node/command/archive"
	"fleet/node/command/cosign"
	"fleet/node/command/outputcopy"
	"fleet/node/command/receiver"
	"fleet/node/feature/advisories"
	"fleet/node/feature/downtime"
	"fleet/node/feature/filestore"
	"fleet/node/feature/inventory"
	"fleet/node/feature/inventorydb"
	"fleet/node/feature/keyring"
	"fleet/node/feature/notifier"
	"fleet/node/feature/recordings"
	"fleet/node/feature/sessionbroker"
	"fleet/node/feature/statemanager"
	"fleet/node/feature/upgradestep"
	"fleet/node/fleet"
	"fleet/node/lib/failpoint"
	"fleet/node/lib/lifecycle"
	"fleet/node/lib/sleep"
	"fleet/node/peer/inboundprobe"
	"fleet/node/peer/presence"
	"fleet/node/peer/rpc"
	"fleet/node/system/blob"
	"fleet/node/system/config"
	"fleet/node/transport"
	"fleet/raftfsm/entry"
)

// Config lists what a Voter needs.
type Config struct {
	Self      *self.Host
	View      *fleetview.View
	Addresses *addressbook.Book
	Role      *quorumrole.Role
	Trust     *truststore.Store
	Exchange  *trustexchange.Exchange
	Links     *linkprobe.Prober
	Disk      *diskspace.Space

	Life      *lifecycle.Life
	Transport *transport.Transport
	RPC       *rpc.Client // uses the agent identity
	RPCServer *rpc.Server
	Ring      func() *gossip.Ring // returns nil while this host is not gossiping
	Beats     *presence.Beats
	Seen      *presence.Table // the heartbeats that this host has received
	NextRoot  *rootrecovery.Replacement
	Orders    *receiver.Orders
	Files     *filestore.Store
	Program   *upgradestep.Upgrader
	HostParts []part.Named
	Rebooting func() bool

	Version        string          // of the binary
	AuditRetention time.Duration   // 0 selects the default
	AskFrom        int             // see api.Config
	Fast           bool            // short timeouts, for a fleet on one machine
	Crowded        bool            // long timeouts, for hundreds of hosts on one machine
	RaftMultiplier int             // scales the default timeouts; at least 1
	Memory         bool            // the Raft stores are in memory, for tests
	Direct         int             // see dispatch.TreeConfig
	NoRelays       func() bool     // disables relays, for comparisons in tests
	HostsPerBeat   int             // see quiet.Config
	Index          inventory.Index // overrides the inventory index, for tests
	At             failpoint.Hook
	StopTimeout    time.Duration // bounds the shutdown of Raft
	Now            func() time.Time
	Logger         *slog.Logger
}

// Voter is the services of one membership in the quorum.
type Voter struct {
	cfg Config

	Member      *raftmember.Member
	StateWriter *statewriter.Writer
	Signer      *cosign.Signer
	Delivery    *delivery.Delivery
	Responder   *heartbeatreply.Responder
	API         *api.Server
	Handlers    *rpc.Server // RPC handlers of the voter and its parts
	trust       *votertrust.Propagator
	histories   *blob.Store // archived invocations of finished commands
	genesis     []byte      // nil unless the fleet is being initialized

	// All parts, and then those that other services refer to.
	Parts         []part.Named
	Checks        *crosscheck.Checker
	Backups       *backup.Scheduler
	scheduler     *scheduler.Scheduler
	copies        *outputcopy.Replicator
	gossipKeys    *gossipkeys.Rotation
	reach         *inboundprobe.Prober
	patchGate     *downtime.Gate
	stores        *filestore.Registry
	inventoryDB   *inventorydb.DB
	advisories    *advisories.Library
	puller        *inventory.Puller
	assigner      *statemanager.Assigner
	keyring       *keyring.Keyring
	sessionRoutes *sessionbroker.ReverseDialer
	recordings    *recordings.Store
	audit         *audit.Maintainer
	notifier      *notifier.Notifier

	ctx     context.Context // canceled when this host stops or leaves the quorum
	cancel  context.CancelFunc
	running sync.WaitGroup
	abandon atomic.Bool // stopping because it left the quorum, so there is no handover
}

// Current returns this host's Voter, or nil while the host is not in the quorum.
type Current func() *Voter

// Open opens the Raft stores and builds the services, which Start starts. fresh is true if the
// host has only just become a quorum member.
func Open(cfg Config, fresh bool) (*Voter, error) {
	quorumID, err := cfg.Self.Dir().LoadIdentity(enrollment.Quorum)
	if err != nil {
		return nil, fmt.Errorf("quorum identity: %w", err)
	}
	issuer, err := cfg.Self.Dir().LoadIssuer()
	if err != nil {
		return nil, fmt.Errorf("issuing key: %w", err)
	}

	v := &Voter{cfg: cfg}
	v.genesis, err = v.prepareStore()
	if err != nil {
		return nil, err
	}

	v.Member = raftmember.New(raftmember.Config{Self: cfg.Self, Now: cfg.Now, Logger: cfg.Logger}, quorumID.Key, issuer, fresh)
	v.keyring = keyring.New(v)
	v.audit = audit.New(v, cfg.Self.File(audit.Dir), cmp.Or(cfg.AuditRetention, config.DefaultAuditRetention))
	v.Member.FSM.SetTrail(v.audit)

	v.ctx, v.cancel = context.WithCancel(cfg.Life.Context())
	v.Member.RPC = rpc.NewClient(cfg.Addresses.DialRPC(fleet.RoleQuorum))
	v.Member.RPC.UseRelays(v.OtherVoters)
	v.copies = outputcopy.New(v)
	v.Checks = crosscheck.New(v)
	v.reach = inboundprobe.New(v)
	v.gossipKeys = gossipkeys.NewRotation(v, cfg.View.HeartbeatInterval(), v.keyGrace())

	v.Member.Raft, err = v.openRaft()
	if err != nil {
		err = errors.Join(err, v.Member.RPC.Close())
		v.cancel()
		if kind := fleet.KindOf(err); kind == fleet.Corrupt || kind == fleet.NotFound {
			return nil, &RefusedStoreError{err}
		}
		return nil, err
	}

	v.histories, err = blob.Open(cfg.Self.File("quorum/history"), archive.Room)
	if err != nil {
		err = errors.Join(err, v.Member.Raft.Close(v.ctx), v.Member.RPC.Close())
		v.cancel()
		return nil, err
	}
	cfg.Disk.Budget.Part("history", v.histories.Used)

	v.buildStateWriter()
	v.buildFeatures()
	v.buildServers()
	return v, nil
}

// Start starts the services. They stop with the host, or at Abandon.
func (v *Voter) Start() {
	v.run("quorum", v.closeWhenDone)
	v.run("leader", func(ctx context.Context) error { return v.Member.Raft.Lead(ctx, v.lead) })
	v.run("cancels", func(ctx context.Context) error {
		isLeader := func() bool { return v.Member.Raft.Leader() == v.ID() }
		return v.Delivery.Dispatcher.DeliverCancels(ctx, isLeader)
	})
	v.run("trust", v.trust.FollowTrust)

	duplex := v.cfg.Transport.Listener(transport.Duplex)
	v.run("duplex", func(ctx context.Context) error { return v.Member.RPC.ServeDuplex(ctx, duplex, v.cfg.RPCServer) })

	v.run("heap", v.limitHeap)
	v.run("removals", v.trust.FollowRemovals)
	v.run("parts", func(ctx context.Context) error { return part.Run(ctx, v.Parts) })
	v.run("api", func(ctx context.Context) error { return v.API.Serve(ctx, v.cfg.Transport.Listener(transport.API)) })
}

// closeWhenDone waits until ctx is done, and then closes Raft, the RPC client and the command archive.
func (v *Voter) closeWhenDone(ctx context.Context) error {
	<-ctx.Done()
	closing, cancel := context.WithTimeout(context.Background(), v.cfg.StopTimeout)
	defer cancel()

	var raftErr error
	if v.abandon.Load() {
		raftErr = v.Member.Raft.Abandon(closing)
	} else {
		raftErr = v.Member.Raft.Close(closing)
	}
	return errors.Join(raftErr, v.Member.RPC.Close(), v.histories.Close())
}

// Abandon stops the services without a handover, because this host has left the quorum, and waits for them.
func (v *Voter) Abandon() {
	v.abandon.Store(true)
	v.cancel()
	v.running.Wait()
}

// RefusedStoreError is the error for a local Raft store that cannot be trusted.
type RefusedStoreError struct{ Err error }

// Error returns the message of the cause.
func (r *RefusedStoreError) Error() string { return r.Err.Error() }

// Unwrap returns the cause.
func (r *RefusedStoreError) Unwrap() error { return r.Err }

// lead runs the leader-only work until ctx is done.
func (v *Voter) lead(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()

	if err := v.ensureFleetExists(ctx); err != nil {
		return err
	}

	v.cfg.Beats.Kick()
	wg.Go(func() { v.Checks.WatchClock(ctx) })
	if !v.raiseToMinLevel(ctx) {
		return nil
	}

	wg.Go(func() { v.StateWriter.Reconcile(ctx) })
	wg.Go(func() { v.trust.PushTrust(ctx) })
	wg.Go(func() { v.trust.ProbeOfflineVoters(ctx) })
	wg.Go(func() { v.trust.ProbeOfflineHosts(ctx) })
	wg.Go(func() { v.StateWriter.RaiseFeatures(ctx) })
	for _, p := range slices.Concat(v.cfg.HostParts, v.Parts) {
		if p, ok := p.Part.(part.Leader); ok {
			wg.Go(func() { p.Lead(ctx) })
		}
	}
	return v.Delivery.Dispatcher.Lead(ctx)
}

// raiseToMinLevel returns true once the fleet is at a feature level at which this release works, or false
// if ctx ends first.
func (v *Voter) raiseToMinLevel(ctx context.Context) bool {
	logged := ""
	for {
		err := v.StateWriter.RequireMinLevel(ctx)
		if err == nil {
			return true
		}

		if err.Error() != logged && ctx.Err() == nil {
			logged = err.Error()
			v.cfg.Logger.Warn("cannot raise the feature level", "err", err)
		}
		if !sleep.For(ctx, time.Second) {
			return false
		}
	}
}

// ensureFleetExists commits the genesis entry of a new fleet, and then removes the genesis file.
func (v *Voter) ensureFleetExists(ctx context.Context) error {
	if !v.Store().Fleet().Genesis {
		if v.genesis == nil {
			return fleet.Errorf(fleet.Corrupt,
				"this host is the leader, but its Raft log contains no fleet and there is no genesis file to create one")
		}
		// The proposal can fail to commit, or the state machine can reject the committed entry.
		applied, proposeErr := v.StateWriter.Propose(ctx, &entry.Genesis{Payload: v.genesis})
		if err := errors.Join(proposeErr, applied.Err); err != nil {
			return fmt.Errorf("create the fleet: %w", err)
		}
		v.cfg.Logger.Info("fleet created", "fleet", v.cfg.Self.Info().Name)
	}

	// From now on a missing store means data loss. Remove the genesis file so that it cannot be
	// mistaken for a new fleet.
	if err := os.Remove(v.File(enrollment.GenesisFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove genesis: %w", err)
	}
	return nil
}

// run is like lifecycle.Run for a component that stops with the member. If the component fails
// before then, the host stops, as for any other component.
func (v *Voter) run(component string, run func(ctx context.Context) error) {
	v.running.Add(1)
	started := v.cfg.Life.Run(component, func(context.Context) error {
		defer v.running.Done()
		err := run(v.ctx)
		if err != nil && v.ctx.Err() != nil {
			v.cfg.Logger.Debug("quorum component returned an error while stopping", "component", component, "err", err)
			return nil
		}
		return err
	})
	if !started {
		v.running.Done()
	}
}
