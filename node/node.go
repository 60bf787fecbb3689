// Package node is one running host: New builds it from its data directory,
// Start starts it, Stop stops it. It decides nothing itself; it gives each
// part what it needs (the port, the stores, the way to the other hosts) and
// runs what belongs to every host: gossip, heartbeats, the agent, renewal.
// What only a host of the quorum runs is in quorumhalf.go and may start while the
// host runs, when it is made eligible.
package node

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"fleet/gossip"
	"fleet/node/api"
	"fleet/node/cluster/enrol"
	"fleet/node/cluster/gossipkeys"
	"fleet/node/cluster/nextroot"
	"fleet/node/cluster/roster"
	"fleet/node/command/journal"
	"fleet/node/command/orders"
	"fleet/node/command/runcmd"
	"fleet/node/feature/apps"
	"fleet/node/feature/assignments"
	"fleet/node/feature/doorway"
	"fleet/node/feature/inventory"
	"fleet/node/feature/patch"
	"fleet/node/feature/program"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/failpoint"
	"fleet/node/lib/life"
	"fleet/node/lib/logging"
	"fleet/node/peer/presence"
	"fleet/node/peer/reverse"
	"fleet/node/peer/rpc"
	"fleet/node/peer/splice"
	"fleet/node/system/adminpipe"
	"fleet/node/system/blob"
	"fleet/node/system/disk"
	"fleet/node/system/process"
	"fleet/node/system/service"
	"fleet/node/transport"
)

// Timing is how fast a host does what it does again and again. The zero value
// is for production.
type Timing struct {
	Heartbeat time.Duration // presence.DefaultInterval when zero
	Fast      bool          // gossip and Raft for one machine: short timeouts
	Crowded   bool          // the same for a machine that runs hundreds of hosts: long timeouts
}

// Config is what a host is told.
type Config struct {
	DataDir    string
	Listen     string // "host:port" of the one port, TCP and UDP
	Advertise  string // "ip:port" where others reach it; "" follows the addresses of the machine
	Socket     string // path of the local socket; "" opens none
	Parameters string // "ip:port" on loopback where applications read parameters; "" serves none
	Metrics    string // "ip:port" that serves metrics and health over HTTP; "" serves none
	// AskFrom is from how many hosts on operators are asked before they run a
	// command, as this host tells them when it votes; 0 leaves that to them.
	AskFrom int

	// DiskBudget is how many bytes outputs and journal may take in all;
	// DefaultDiskBudget when zero.
	DiskBudget int64

	// AuditRetention is how long a voter keeps audit lines; a year when zero.
	AuditRetention time.Duration
	Version        string // of the program
	Logger         *slog.Logger
	Levels         *logging.Levels // of Logger, to be changed at run time; nil: they are not ours
	Timing         Timing

	// Keeper finds the manager of the service that this agent is, under which
	// its program can be exchanged; nil: it is none. Signers are builders who
	// must all have signed a program that a command brings.
	Keeper  func() (service.Keeper, error)
	Signers []fleet.PublicKey

	// Inventory is the folder with patterns of files and types of inventory of this
	// host's own, which may be absent; "" is for a host that says nothing of itself.
	Inventory string

	// Sessions is the recording and forwarding policy of this host.
	Sessions doorway.Policy

	// Settings are the configuration values by key, as LocalStatus reports them.
	Settings map[string]string

	// Program is the path of the file of the running program; "" finds it.
	Program string

	// Cgroups is where commands have control groups; nil makes none. Limits
	// bind each of them.
	Cgroups *process.Cgroups
	Limits  process.Limits

	// Outlive lets commands go on when this agent ends; see runcmd.Config.
	Outlive bool

	// Restart lets a command restart this host; see runcmd.Config.
	Restart bool
	// InhibitorWait is how long a shutdown inhibitor delays such a restart.
	InhibitorWait time.Duration

	// For tests: an in-memory network, in-memory Raft stores, other clocks and
	// children. Nil and false are the real ones.
	Listener net.Listener
	Packet   net.PacketConn
	Dial     func(ctx context.Context, network, addr string) (net.Conn, error)
	Memory   bool
	Level    uint32 // the newest feature level that this host says it knows; 0: its release's
	Now      func() time.Time
	Starter  process.Starter
	// At is told of every step in the life of a command, Sync replaces the sync
	// of the journal.
	At failpoint.Hook
	// Direct is up to how many targets this host, as the leader, delivers itself.
	Direct int
	Sync   func(*os.File) error
	parts  func(*Node) []namedPart // besides its own
	index  inventory.Index         // of what hosts say
}

// DefaultDiskBudget is how many bytes outputs and journal of one host may take.
const DefaultDiskBudget = 1 << 30

// stopTimeout bounds an orderly stop.
const stopTimeout = 15 * time.Second

// endTimeout is how long the parts have to end, each of which has a bound of
// its own.
const endTimeout = stopTimeout + 5*time.Second

// Node is one host.
type Node struct {
	cfg     Config
	log     *slog.Logger
	dir     *enrol.Dir
	life    *life.Life
	boot    string    // names this run of the agent
	started time.Time // when New was called

	// Who it is: certificate.go.
	info     *enrol.Fleet
	nodeName atomic.Pointer[string] // as the registry has it
	key      identity.PrivateKey    // agent key
	agentTLS atomic.Pointer[tls.Certificate]
	record   atomic.Pointer[[]byte]

	provisional atomic.Pointer[provisional] // clone.go; usually nil

	// Whom it believes: trust.go.
	trustMu  sync.Mutex // held to replace trust, not to read it
	trust    atomic.Pointer[identity.Trust]
	retrust  chan struct{}          // closed and replaced, under trustMu, when trust has changed
	records  identity.SignedRecords // knows those that it has verified
	nextRoot *nextroot.Replacement

	// Its place in the quorum: quorumplace.go.
	installMu sync.Mutex                      // held while this host becomes a quorum host
	quorumTLS atomic.Pointer[tls.Certificate] // nil until certified
	member    atomic.Pointer[member]          // nil on an ordinary host
	quorumEnd chan string                     // why the quorum half is to end
	retired   atomic.Pointer[enrol.Retired]
	fenced    atomic.Pointer[fleet.Warning] // nil unless the quorum store of this host was refused
	direct    atomic.Bool                   // for comparison: as a leader it uses no relays

	// Ways to others: addresses.go, ownaddress.go, ring.go.
	transport *transport.Transport
	rpcServer *rpc.Server
	rpc       *rpc.Client // speaks as an agent; a member has another
	splices   *splice.Splicer
	places    *roster.Places
	drawn     atomic.Pointer[drawnNeighbours]
	own       atomic.Pointer[string] // where others reach this host, unless that is configured
	moves     chan struct{}          // has a value when that has changed
	inbound   inbound
	ringRef   atomic.Pointer[gossip.Ring] // nil until this host has its node record
	ringKeys  *gossipkeys.Keys
	ringLog   *slog.Logger

	// What it hears: heartbeat.go.
	beats *presence.Beats
	clock *presence.Clock
	walls *presence.Clock // what the voters' own clocks say; fleet time can be ahead of it
	heard roster.Voters
	said  atomic.Pointer[voterSaid]
	view  *roster.View
	seen  *presence.Table

	// Its end in the fleet: leave.go, removed.go.
	gone       atomic.Pointer[enrol.Gone] // nil while this host is of the fleet
	inFleet    context.Context            // ends with that, or when the host stops
	leaveFleet context.CancelFunc
	leaving    atomic.Bool // it is about to: nothing is started
	leaveMu    sync.Mutex  // held while it does

	// Its work: parts.go, diskroom.go.
	parts       []namedPart
	orders      *orders.Orders
	program     *program.Program
	patches     *patch.Part
	rebooting   atomic.Bool // see rebootGuard
	inventory   *inventory.Inventory
	apps        *apps.Apps
	assignments *assignments.Keeper
	disk        *disk.Budget
	blobs       *blob.Store
}

// New opens the data directory and builds the host. It takes the port, the
// journal and the blobs, and starts nothing. On error it gives back what it took.
func New(cfg Config) (_ *Node, err error) {
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	cfg.DiskBudget = cmp.Or(cfg.DiskBudget, DefaultDiskBudget)
	own, err := program.Begin(program.Config{
		DataDir: cfg.DataDir, Path: cfg.Program, Version: cfg.Version, Keeper: cfg.Keeper, Signers: cfg.Signers, Now: cfg.Now, Logger: cfg.Logger,
	})
	if err != nil {
		return nil, err
	}
	dir, info, err := enrol.OpenDir(cfg.DataDir)
	if err != nil {
		return nil, err
	}
	n := &Node{
		cfg: cfg, dir: dir, info: info,
		log: cfg.Logger, started: cfg.Now(),
		seen: presence.NewTable(cloneBeats * cmp.Or(cfg.Timing.Heartbeat, presence.DefaultInterval)),
		life: life.New(cfg.Logger), retrust: make(chan struct{}), quorumEnd: make(chan string, 1),
	}
	n.nodeName.Store(&info.NodeName)
	n.said.Store(new(voterSaid))
	n.program, n.ringKeys = own.Of(n), gossipkeys.New(n, dir)
	n.splices = splice.New(n)
	n.view, n.places, n.moves = roster.NewView(n.cfg.Now), roster.NewPlaces(), make(chan struct{}, 1)
	n.inbound.changed = make(chan struct{})
	n.ringLog = logging.Calm(n.Log("gossip"), n.life.Stopping) // made now, so that its level can be set before there is a ring
	n.inFleet, n.leaveFleet = context.WithCancel(n.life.Context())
	var undo []func() error
	defer func() {
		if err == nil {
			return
		}
		n.life.End(err)
		for i := len(undo) - 1; i >= 0; i-- {
			err = errors.Join(err, undo[i]())
		}
	}()
	if err := n.loadIdentities(); err != nil {
		return nil, err
	}
	n.nextRoot = nextroot.Open(n)
	gone, err := dir.Gone()
	if err != nil {
		return nil, err
	}
	if gone != nil {
		n.gone.Store(gone)
		n.leaveFleet()
	}
	if n.boot, err = newInstance(); err != nil {
		return nil, err
	}
	if n.transport, err = transport.New(transport.Config{
		Fleet: info.Fleet, Listen: cfg.Listen, Listener: cfg.Listener, Packet: cfg.Packet, Dial: cfg.Dial,
		Agent: n.agentTLS.Load, Quorum: n.quorumTLS.Load, Admit: n.admit, Splice: n.splices.Open, Votes: n.Votes, Now: cfg.Now,
		Logger: n.Log("transport"),
	}); err != nil {
		return nil, err
	}
	undo = append(undo, n.transport.Close)
	if err := n.checkMachine(n.life.Context()); err != nil {
		return nil, err
	}
	n.rpc = rpc.NewClient(n.dialRPC(fleet.RoleAgent))
	undo = append(undo, n.rpc.Close)
	if err := n.openBlobs(); err != nil {
		return nil, err
	}
	n.parts = n.hostParts()
	if cfg.parts != nil {
		n.parts = append(n.parts, cfg.parts(n)...)
	}
	voters := func() ([]fleet.NodeID, int) { return n.Voters(), n.trust.Load().K }
	n.clock, n.walls = presence.NewClock(cfg.Now, voters), presence.NewClock(cfg.Now, voters)
	n.beats = presence.NewBeats(presence.BeatsConfig{
		Self: info.Node, Interval: cfg.Timing.Heartbeat, Voters: n.Voters, Leader: n.Leader,
		Send: n.Heartbeat, Clock: n.clock, Now: cfg.Now, Logger: n.Log("heartbeats"),
	})
	if n.orders, err = orders.New(n, runcmd.Config{
		Blobs: n.blobs, Starter: cfg.Starter, Now: cfg.Now, Cgroups: cfg.Cgroups, Limits: cfg.Limits, Outlive: cfg.Outlive, Restart: cfg.Restart,
		Space: n.disk.Check, UseReserve: n.useReserve, Plugins: n.plugins(), Secret: n.apps.Secret, Rollout: n.assignments.Rollout, Guard: rebootGuard{n},
	}, journal.Hooks{At: cfg.At, Sync: cfg.Sync}); err != nil {
		return nil, err
	}
	n.buildRPC()
	return n, nil
}

// cloneBeats is for how many heartbeats two hosts of one identity are
// remembered as such.
const cloneBeats = 4

// newInstance names a run of the agent: the boot of the system, and a number
// that is drawn, since two hosts may share a kernel.
func newInstance() (string, error) {
	boot, err := process.BootID()
	if err != nil {
		return "", err
	}
	var drawn [8]byte
	rand.Read(drawn[:])
	sum := fleet.Sum([]byte(boot))
	return hex.EncodeToString(sum[:8]) + "-" + hex.EncodeToString(drawn[:]), nil
}

func (n *Node) loadIdentities() error {
	if err := n.dir.FinishRetiring(); err != nil {
		return err
	}
	retired, err := n.dir.Retired()
	if err != nil {
		return err
	}
	n.retired.Store(retired)
	agent, err := n.dir.LoadIdentity(enrol.Agent)
	if err != nil {
		return fmt.Errorf("agent identity: %w", err)
	}
	n.key = agent.Key
	if id := fleet.NodeIDOf(agent.Key.Public()); id != n.info.Node {
		return fleet.Errorf(fleet.Corrupt, "the agent key in %s belongs to %s, but fleet.json specifies %s", n.dir.Path(), id, n.info.Node)
	}
	cert := agent.TLS()
	n.agentTLS.Store(&cert)
	trust, err := n.dir.Trust(n.info.Root())
	if err != nil {
		return err
	}
	n.trust.Store(trust)
	peers, err := n.dir.Peers()
	if err != nil {
		return err
	}
	n.places.Take(peers)
	if record, err := os.ReadFile(n.dir.File("keys/node.record")); err == nil {
		n.record.Store(&record)
	}
	at := n.enrolledAt()
	n.own.Store(&at)
	quorum, err := n.dir.LoadIdentity(enrol.Quorum)
	switch {
	case err == nil:
		cert := quorum.TLS()
		n.quorumTLS.Store(&cert)
	case !errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("quorum identity: %w", err)
	}
	return nil
}

// Start starts every part and returns; Ready tells when a voter has answered.
func (n *Node) Start(context.Context) error {
	go n.finish(n.carry())
	if err := n.listenLocal(); err != nil {
		return errors.Join(err, n.Stop(context.Background()))
	}
	n.life.Run("rpc", func(ctx context.Context) error { return n.rpcServer.Serve(ctx, n.transport.Listener(transport.RPC)) })
	n.life.Run("join", func(ctx context.Context) error {
		return n.joinServer().Serve(ctx, n.transport.Listener(transport.Join))
	})
	n.life.Run("seat", n.runQuorumEnd)
	if n.quorumTLS.Load() != nil && !n.recoveredWithout() {
		if n.diskIsFull() {
			n.voteWhenThereIsSpace()
		} else if err := n.resumeMember(); err != nil {
			return errors.Join(err, n.Stop(context.Background()))
		}
	}
	n.life.Run("agent", n.orders.Run)
	n.connectToVoters()
	n.life.Run("disk", n.runDisk)
	n.life.Run("gossip", n.runRing)
	n.life.Run("renewal", n.runRenewal)
	n.life.Run("address", n.runAddress)
	n.life.Run("provisional", n.runProvisional)
	n.life.Run("seek", n.runSeek)
	n.life.Run("standing", n.runRemovalCheck)
	n.life.Run("recheck", n.runRecheck)
	n.life.Run("parts", func(ctx context.Context) error { return runParts(ctx, n.parts) })
	if gone := n.gone.Load(); gone != nil {
		n.log.Error("this host is of the fleet no more and runs nothing", "reason", gone.Message)
	}
	return nil
}

func (n *Node) connectToVoters() {
	connections := reverse.New(n)
	n.life.Run("reverse connections", connections.Run)
	n.life.Run("heartbeats", func(ctx context.Context) error {
		connections.AwaitFirst(ctx)
		return n.beats.Run(ctx)
	})
}

// carry runs the transport, which outlives every part that says farewell over
// it. It answers how to end it.
func (n *Node) carry() (end func()) {
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		if err := n.transport.Run(ctx); err != nil && ctx.Err() == nil {
			n.life.Fatal(fmt.Errorf("transport: %w", err))
		}
	}()
	return func() {
		cancel()
		<-ended
	}
}

// finish waits for the end and closes what is open.
func (n *Node) finish(endTransport func()) {
	n.life.Finish(endTimeout, func() {
		endTransport()
		if err := errors.Join(n.rpc.Close(), n.transport.Close(), n.orders.Journal.Close()); err != nil {
			n.log.Warn("not closed in order", "err", err)
		}
	})
}

// Stop hands leadership over if this host leads, stops every part and waits.
// It may be called more than once.
func (n *Node) Stop(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, stopTimeout)
	defer cancel()
	n.life.Announce()
	if m := n.member.Load(); m != nil && n.life.Context().Err() == nil {
		m.HandOver(ctx)
	}
	n.life.End(life.ErrStopped)
	select {
	case <-n.life.Done():
		return nil
	case <-ctx.Done():
		return fmt.Errorf("stop: some components are still running: %w", context.Cause(ctx))
	}
}

// Ready is closed when a voter has answered this host for the first time.
func (n *Node) Ready() <-chan struct{} { return n.life.Ready() }

// Restart is closed when this host has another program in its place, and the
// agent is to end so that it is started.
func (n *Node) Restart() <-chan struct{} { return n.program.Restart() }

// Done is closed when the host has stopped.
func (n *Node) Done() <-chan struct{} { return n.life.Done() }

// Err is why the host stopped: nil while it runs and after Stop.
func (n *Node) Err() error { return n.life.Err() }

// Leads reports whether this host leads the quorum now.
func (n *Node) Leads() bool {
	m := n.member.Load()
	return m != nil && m.quorum.Ready()
}

// Votes reports whether trust.json names this host with the quorum key that it
// holds.
func (n *Node) Votes() bool {
	cert := n.quorumTLS.Load()
	if cert == nil {
		return false
	}
	key, err := identity.CertificateKey(cert.Leaf)
	return err == nil && n.trust.Load().IsVoter(n.info.Node, key)
}

func (n *Node) role() string {
	switch m := n.member.Load(); {
	case m == nil:
		return fleet.RoleNameAgent
	case n.trust.Load().IsVoter(n.info.Node, m.key.Public()):
		return fleet.RoleNameVoter
	default:
		return fleet.RoleNameEligible
	}
}

// noUnixSockets is WSAEAFNOSUPPORT: Windows before 2018, and Wine.
const noUnixSockets = syscall.Errno(10047)

// listenLocal opens the local socket.
func (n *Node) listenLocal() error {
	if n.cfg.Socket == "" {
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(n.cfg.Socket), 0o755); err != nil {
		return fmt.Errorf("open local socket: %w", err)
	}
	pipe, err := adminpipe.Listen(n.cfg.Socket)
	hasPipe := err == nil
	if hasPipe {
		n.life.Run("local pipe", func(ctx context.Context) error { return api.ServeLocal(ctx, pipe, n, n.Log("api")) })
	} else if !errors.Is(err, errors.ErrUnsupported) {
		n.log.Warn("cannot create the named pipe for administrators", "err", err)
	}
	l, err := api.ListenLocal(n.cfg.Socket)
	if runtime.GOOS == "windows" && errors.Is(err, noUnixSockets) {
		n.log.Info("this Windows has no Unix sockets: only administrators can query the agent locally")
		return nil
	}
	if err != nil && hasPipe { // after a crash, Windows may refuse to open or remove the socket's file
		n.log.Warn("cannot open the local socket: only administrators can query the agent locally", "err", err)
		return nil
	}
	if err != nil {
		return err
	}
	n.life.Run("local socket", func(ctx context.Context) error {
		return api.ServeLocal(ctx, l, n, n.Log("api"))
	})
	return nil
}
