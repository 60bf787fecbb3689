// Package node runs one host: New builds it from its data directory, Start starts it and Stop stops
// it.
//
// The package is only wiring. Each service is a package below node/agent, with a Config that lists
// what it needs, and build.go fills those in. Features are parts, which parts.go lists. They reach
// the services through the methods in host.go.
//
// The tests of whole hosts are in node/systemtest. They reach the services through internals.go.
package node

import (
	"cmp"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"fleet/node/agent/addressbook"
	"fleet/node/agent/addresswatch"
	"fleet/node/agent/admission"
	"fleet/node/agent/cloneguard"
	"fleet/node/agent/departure"
	"fleet/node/agent/diskspace"
	"fleet/node/agent/fleetview"
	"fleet/node/agent/gossipring"
	"fleet/node/agent/heartbeat"
	"fleet/node/agent/hostcert"
	"fleet/node/agent/hoststatus"
	"fleet/node/agent/linkprobe"
	"fleet/node/agent/membership"
	"fleet/node/agent/part"
	"fleet/node/agent/quorumrole"
	"fleet/node/agent/rebootguard"
	"fleet/node/agent/self"
	"fleet/node/agent/trustexchange"
	"fleet/node/agent/truststore"
	"fleet/node/agent/voter"
	"fleet/node/agent/votersearch"
	"fleet/node/cluster/enrollment"
	"fleet/node/cluster/gossipkeys"
	"fleet/node/cluster/rootrecovery"
	"fleet/node/cluster/roster"
	"fleet/node/command/journal"
	"fleet/node/command/receiver"
	"fleet/node/command/runcmd"
	"fleet/node/feature/drain"
	"fleet/node/feature/filestore"
	"fleet/node/feature/inventory"
	"fleet/node/feature/paramendpoint"
	"fleet/node/feature/patch"
	"fleet/node/feature/personalaccounts"
	"fleet/node/feature/statemanager"
	"fleet/node/feature/upgradestep"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/lifecycle"
	"fleet/node/lib/logging"
	"fleet/node/peer/presence"
	"fleet/node/peer/rpc"
	"fleet/node/peer/splice"
	"fleet/node/spec/liveness"
	"fleet/node/transport"
)

// Node is one host. It only builds, starts and stops its services.
type Node struct {
	cfg     Config
	log     *slog.Logger
	life    *lifecycle.Life
	boot    string    // identifies this run of the agent
	started time.Time // when New was called

	voterDamage *enrollment.Damage // a lost key or certificate that keeps this host from voting, or nil

	// The services, in the order in which they are built.
	self          *self.Host
	fleetView     *fleetview.View
	addressBook   *addressbook.Book
	quorumRole    *quorumrole.Role
	trustStore    *truststore.Store
	credentials   *hostcert.Credentials
	trustExchange *trustexchange.Exchange
	cloneGuard    *cloneguard.Guard
	admission     *admission.Gate
	voterSearch   *votersearch.Search
	gossipRing    *gossipring.Ring
	addressWatch  *addresswatch.Watcher
	linkProbe     *linkprobe.Prober
	space         *diskspace.Space
	rebootGuard   *rebootguard.Guard
	statusReport  *hoststatus.Reporter
	heartbeats    *heartbeat.Sender
	departure     *departure.Departure
	membership    *membership.Manager
	voter         atomic.Pointer[voter.Voter] // nil unless this host is a quorum member

	// Connections to other hosts.
	transport *transport.Transport
	rpcServer *rpc.Server
	rpc       *rpc.Client // uses the agent identity
	splices   *splice.Splicer
	ringKeys  *gossipkeys.Keys
	ringLog   *slog.Logger

	// Heartbeats, and what this host learns from them.
	beats        *presence.Beats
	clock        *presence.Clock
	wallClocks   *presence.Clock // the voters' wall clocks; fleet time can be ahead of them
	heard        *roster.Voters
	view         *roster.View
	seen         *presence.Table
	rootRecovery *rootrecovery.Replacement

	// Commands, all parts, and the parts that services refer to.
	commands      *receiver.Orders
	direct        atomic.Bool // disables relays while this host leads, for comparisons in tests
	parts         []part.Named
	upgrades      *upgradestep.Upgrader
	patches       *patch.Part
	drains        *drain.Part
	files         *filestore.Store
	inventory     *inventory.Inventory
	paramEndpoint *paramendpoint.Endpoint
	accounts      *personalaccounts.Part
	associations  *statemanager.Reconciler
}

// cloneBeats is the number of heartbeat intervals for which a duplicate identity is remembered.
const cloneBeats = 4

// New opens the data directory and builds the host. It opens the port, the journal and the
// blob store, but starts nothing. On error it releases them.
func New(cfg Config) (*Node, error) {
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	cfg.DiskBudget = cmp.Or(cfg.DiskBudget, DefaultDiskBudget)

	// This comes first, so that it counts the failed starts of a newly installed binary.
	program, err := upgradestep.Begin(upgradestep.Config{
		DataDir:        cfg.DataDir,
		Path:           cfg.Program,
		Version:        cfg.Version,
		ServiceManager: cfg.Keeper,
		Signers:        cfg.Signers,
		Now:            cfg.Now,
		Logger:         cfg.Logger,
	})
	if err != nil {
		return nil, err
	}

	voterDamage, err := repairDataDir(&cfg)
	if err != nil {
		return nil, err
	}
	dir, info, err := enrollment.OpenDir(cfg.DataDir)
	if err != nil {
		return nil, err
	}

	n := &Node{
		cfg:     cfg,
		log:     cfg.Logger,
		started: cfg.Now(),
		seen:    presence.NewTable(cloneBeats * cmp.Or(cfg.Timing.Heartbeat, liveness.HeartbeatInterval)),
		heard:   new(roster.Voters),
		life:    lifecycle.New(cfg.Logger),

		voterDamage: voterDamage,
	}
	n.self = self.New(n.life.Context(), self.Config{
		Dir:         dir,
		Info:        info,
		Unconfirmed: program.Unconfirmed.Load,
		Now:         n.cfg.Now,
		Logger:      n.log,
	})
	n.upgrades = program.Of(n)
	n.ringKeys = gossipkeys.New(n, dir)
	n.splices = splice.New(n)
	n.view = cmp.Or(cfg.Simulation.Roster, roster.NewView(cfg.Now))
	// This logger is created early, so that its level can be set before gossip starts.
	n.ringLog = logging.QuietOnShutdown(n.Log("gossip"), n.life.Stopping)

	if err := n.build(); err != nil {
		return nil, n.abortBuild(err)
	}
	return n, nil
}

// abortBuild releases what a failed build has opened. It returns err together with any further errors.
func (n *Node) abortBuild(err error) error {
	n.life.End(err)
	if n.rpc != nil {
		err = errors.Join(err, n.rpc.Close())
	}
	if n.transport != nil {
		err = errors.Join(err, n.transport.Close())
	}
	return err
}

// build loads the host's saved state, and builds each service after those that it needs.
func (n *Node) build() error {
	dir := n.self.Dir()
	saved, err := n.self.Load()
	if err != nil {
		return err
	}
	n.rootRecovery = rootrecovery.Open(n.self)

	gone, err := dir.Gone()
	if err != nil {
		return err
	}
	if gone != nil {
		n.self.MarkGone(gone)
	}

	n.boot, err = self.NewInstance()
	if err != nil {
		return err
	}
	n.transport, err = n.openTransport()
	if err != nil {
		return err
	}

	n.buildClocks()
	n.buildPeers(saved)
	n.buildTrust(saved)
	n.buildNetwork()
	if err := n.cloneGuard.CheckMachine(n.life.Context()); err != nil {
		return err
	}

	n.space, err = diskspace.Open(diskspace.Config{
		DiskBudget: n.cfg.DiskBudget,
		Memory:     n.cfg.Memory,
		Dir:        dir,
		Now:        n.cfg.Now,
		Logger:     n.log,
	})
	if err != nil {
		return err
	}

	n.parts = n.hostParts()
	if n.cfg.Simulation.Parts != nil {
		n.parts = append(n.parts, n.cfg.Simulation.Parts(n)...)
	}

	// The parts must exist by now, because they provide plugins and RPC handlers.
	n.commands, err = n.openOrders()
	if err != nil {
		return err
	}

	n.buildReporting()
	n.buildMembership()
	n.buildRPC()
	return nil
}

// openTransport opens the port that all protocols share.
func (n *Node) openTransport() (*transport.Transport, error) {
	// The gate is built after the transport, which admits no peer before then.
	admit := func(p transport.Proto, peer identity.Peer) error { return n.admission.Admit(p, peer) }

	return transport.New(transport.Config{
		Fleet:    n.self.Fleet(),
		Listen:   n.cfg.Listen,
		Listener: n.cfg.Listener,
		Packet:   n.cfg.Packet,
		Dial:     n.cfg.Dial,
		Agent:    n.self.AgentCert,
		Quorum:   n.self.QuorumCert,
		Admit:    admit,
		Splice:   n.splices.Open,
		Votes:    n.Votes,
		Now:      n.cfg.Now,
		Logger:   n.Log("transport"),
	})
}

// buildClocks builds the heartbeat schedule, and the clocks that the voters' replies set.
func (n *Node) buildClocks() {
	voters := func() ([]fleet.NodeID, int) { return n.Voters(), n.self.Trust().K }
	n.clock = presence.NewClock(n.cfg.Now, voters)
	n.wallClocks = presence.NewClock(n.cfg.Now, voters)

	n.beats = presence.NewBeats(presence.BeatsConfig{
		Self:     n.self.ID(),
		Interval: n.cfg.Timing.Heartbeat,
		Voters:   n.Voters,
		Leader:   n.Leader,
		Send:     n.Heartbeat,
		Excused:  func(id fleet.NodeID) bool { return n.heartbeats.Excused(id) }, // n.heartbeats is built later
		Clock:    n.clock,
		Now:      n.cfg.Now,
		Logger:   n.Log("heartbeats"),
	})
}

// openOrders opens the journal and builds the command runner.
func (n *Node) openOrders() (*receiver.Orders, error) {
	n.rebootGuard = rebootguard.New(rebootguard.Config{
		Self:          n.self,
		View:          n.fleetView,
		Member:        n.raftMember,
		Turns:         n.drains,
		InhibitorWait: n.cfg.InhibitorWait,
		System:        n.bootSystem(),
		Logger:        n.log,
	})

	runner := runcmd.Config{
		Blobs:    n.space.Blobs,
		Starter:  n.cfg.Starter,
		Account:  n.LookupUser,
		Now:      n.cfg.Now,
		Cgroups:  n.cfg.Cgroups,
		Limits:   n.cfg.Limits,
		Outlive:  n.cfg.Outlive,
		Restart:  n.cfg.Restart,
		Space:    n.space.Budget.Check,
		Reserve:  n.space,
		Plugins:  n.plugins(),
		Secret:   n.paramEndpoint.Secret,
		InputKey: n.paramEndpoint.InputKey,
		Rollout:  n.associations.Rollout,
		Release:  n.associations.Release,
		Personal: n.accounts,
		Guard:    n.rebootGuard,
		Boot:     n.bootSystem().BootID,

		WatchSecrets: n.paramEndpoint.WatchSecrets,
	}
	return receiver.New(n, runner, journal.Hooks{At: n.cfg.At, Sync: n.cfg.Sync})
}
