package node

import (
	"context"
	"log/slog"
	"net"
	"os"
	"time"

	"fleet/node/feature/sessionbroker"
	"fleet/node/fleet"
	"fleet/node/lib/failpoint"
	"fleet/node/lib/logging"
	"fleet/node/system/process"
	"fleet/node/system/service"
)

// Timing sets a host's intervals and timeouts. The zero value is for production.
type Timing struct {
	Heartbeat time.Duration // liveness.HeartbeatInterval when zero
	Fast      bool          // short gossip and Raft timeouts, for a fleet on one machine
	Crowded   bool          // long gossip and Raft timeouts, for hundreds of hosts on one machine

	RaftMultiplier int // scales the production timeouts of a voter; 1 when zero
}

// Config configures a host.
type Config struct {
	DataDir    string
	Listen     string // "host:port" to listen on, for both TCP and UDP
	Advertise  string // "ip:port" advertised to peers; "" detects it automatically
	Socket     string // path of the local socket; "" opens none
	Parameters string // "ip:port" on loopback where applications read parameters; "" serves none
	Metrics    string // "ip:port" that serves metrics and health over HTTP; "" serves none
	// AskFrom is the number of targets at which operators must confirm a command. A voter reports
	// it to clients; 0 leaves the choice to the client.
	AskFrom int

	// DiskBudget limits the total bytes used by outputs and the journal; DefaultDiskBudget when zero.
	DiskBudget int64

	// AuditRetention is how long a voter keeps audit lines; a year when zero.
	AuditRetention time.Duration
	Version        string // version of the binary
	Logger         *slog.Logger
	Levels         *logging.Levels // changes Logger's levels at run time; nil if the caller manages them
	Timing         Timing

	// Keeper finds the service manager that runs this agent, which upgrades need; nil if the agent
	// is not a service. Signers are the release keys that must all have signed a binary delivered
	// by a command.
	Keeper  func() (service.UpgradeManager, error)
	Signers []fleet.PublicKey

	// Inventory is the directory with this host's file patterns and custom inventory types. It
	// need not exist; "" disables inventory reporting.
	Inventory string

	// Sessions is the recording and forwarding policy of this host.
	Sessions sessionbroker.Policy

	// Settings are the configuration values by key, as LocalStatus reports them.
	Settings map[string]string

	// Program is the path of the running binary; "" detects it.
	Program string

	// Cgroups creates the control groups for commands; nil disables them. Limits apply to each command.
	Cgroups *process.Cgroups
	Limits  process.Limits

	// Outlive lets commands keep running after the agent exits; see runcmd.Config.
	Outlive bool

	// Restart lets a command reboot this host; see runcmd.Config.
	Restart bool
	// InhibitorWait is how long a shutdown inhibitor can delay such a reboot.
	InhibitorWait time.Duration

	// Test overrides for the network, the Raft stores, the clock and child processes. Zero values
	// select the real implementations.
	Listener net.Listener
	Packet   net.PacketConn
	Dial     func(ctx context.Context, network, addr string) (net.Conn, error)
	Memory   bool
	Level    uint32 // highest feature level that this host reports; 0 means the release's own
	Now      func() time.Time
	Starter  process.Starter
	// At is called at every failpoint in a command's lifecycle. Sync replaces the journal's fsync.
	At failpoint.Hook
	// Direct is the maximum number of targets that the leader delivers to without relays.
	Direct int
	Sync   func(*os.File) error

	// InventoryTypes, if not nil, are the only built-in types that the host collects. Tests set it
	// so that they do not depend on the machine.
	InventoryTypes []string

	// Home, if set, replaces the home directory of the agent's own account. Test fleets set it.
	Home string

	// PatchRoot is the directory that scans and patches use as "/". Only tests set it.
	PatchRoot string

	Simulation Simulation
}

// DefaultDiskBudget is the default limit, in bytes, for a host's outputs and journal.
const DefaultDiskBudget = 1 << 30

// stopTimeout bounds a graceful shutdown.
const stopTimeout = 15 * time.Second
