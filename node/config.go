package node

import (
	"context"
	"log/slog"
	"net"
	"os"
	"time"

	"fleet/node/feature/inventory"
	"fleet/node/feature/rendezvous"
	"fleet/node/fleet"
	"fleet/node/lib/failpoint"
	"fleet/node/lib/logging"
	"fleet/node/system/process"
	"fleet/node/system/service"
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
	Sessions rendezvous.Policy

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
	parts  func(node any) []namedPart // besides its own
	index  inventory.Index            // of what hosts say
}

// DefaultDiskBudget is how many bytes outputs and journal of one host may take.
const DefaultDiskBudget = 1 << 30

// stopTimeout bounds an orderly stop.
const stopTimeout = 15 * time.Second

// Cell is the name of the one cell that a fleet has; gossip's label and every
// node record carry it.
const Cell = ""
