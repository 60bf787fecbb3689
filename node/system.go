package node

import (
	"context"
	"crypto/tls"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"fleet/gossip"
	"fleet/node/api"
	"fleet/node/cluster/audit"
	"fleet/node/cluster/backup"
	"fleet/node/cluster/control"
	"fleet/node/cluster/crosscheck"
	"fleet/node/cluster/enrol"
	"fleet/node/cluster/gossipkeys"
	"fleet/node/cluster/nextroot"
	"fleet/node/cluster/roster"
	"fleet/node/command/copies"
	"fleet/node/command/cosign"
	"fleet/node/command/dispatch"
	"fleet/node/command/orders"
	"fleet/node/feature/apps"
	"fleet/node/feature/assignments"
	"fleet/node/feature/facts"
	"fleet/node/feature/inventory"
	"fleet/node/feature/keyring"
	"fleet/node/feature/notifier"
	"fleet/node/feature/patch"
	"fleet/node/feature/patchgate"
	"fleet/node/feature/program"
	"fleet/node/feature/recordings"
	"fleet/node/feature/rendezvous"
	"fleet/node/identity"
	"fleet/node/lib/life"
	"fleet/node/peer/presence"
	"fleet/node/peer/reach"
	"fleet/node/peer/rpc"
	"fleet/node/peer/splice"
	"fleet/node/system/blob"
	"fleet/node/system/disk"
	"fleet/node/transport"
	"fleet/raftfsm"
	"fleet/raftfsm/quorum"
)

// system is what all services of a host share: its identity, and its subsystems from other packages.
type system struct {
	cfg     Config
	log     *slog.Logger
	dir     *enrol.Dir
	life    *life.Life
	boot    string    // names this run of the agent
	started time.Time // when New was called

	info     *enrol.Fleet
	nodeName atomic.Pointer[string] // as the registry has it
	key      identity.PrivateKey    // agent key
	agentTLS atomic.Pointer[tls.Certificate]

	trust    atomic.Pointer[identity.Trust]
	nextRoot *nextroot.Replacement

	quorumTLS atomic.Pointer[tls.Certificate] // nil until certified
	member    atomic.Pointer[member]          // nil on an ordinary host
	direct    atomic.Bool                     // for comparison: as a leader it uses no relays

	transport *transport.Transport
	rpcServer *rpc.Server
	rpc       *rpc.Client // speaks as an agent; a member has another
	splices   *splice.Splicer
	ringRef   atomic.Pointer[gossip.Ring] // nil until this host has its node record

	beats *presence.Beats
	clock *presence.Clock
	walls *presence.Clock // what the voters' own clocks say; fleet time can be ahead of it
	heard roster.Voters
	said  atomic.Pointer[voterSaid]
	view  *roster.View
	seen  *presence.Table

	gone       atomic.Pointer[enrol.Gone] // nil while this host is of the fleet
	inFleet    context.Context            // ends with that, or when the host stops
	leaveFleet context.CancelFunc
	leaving    atomic.Bool // it is about to: nothing is started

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

// fleetClock remembers the last stamp and when it was seen.
type fleetClock struct {
	mu    sync.Mutex // guards what follows
	stamp time.Time
	seen  time.Time // elapsed time, no clock: that may be set
}

// voterSaid is what is kept of the last answer to a heartbeat.
type voterSaid struct {
	starts uint32   // of this host in the last ten minutes
	clones []string // where other hosts with this identity are heard from
}

// member is what only a host of the quorum has: an eligible host follows the
// log and answers for the fleet, a voter decides and signs too.
type member struct {
	n          *system
	key        identity.PrivateKey            // quorum key
	issuer     atomic.Pointer[enrol.Identity] // issuing key
	issuerMu   sync.Mutex                     // held while issuer is replaced
	fsm        *raftfsm.FSM
	quorum     *quorum.Quorum
	rpc        *rpc.Client // speaks as a quorum host
	control    *control.Control
	signer     *cosign.Signer
	dispatch   *dispatch.Dispatcher
	copies     *copies.Keeper
	checks     *crosscheck.Checker
	gossipKeys *gossipkeys.Rotation
	reach      *reach.Prober
	patchGate  *patchgate.Gate
	facts      *facts.Facts
	puller     *inventory.Puller
	assigner   *assignments.Assigner
	histories  *blob.Store // the sealed rows of ended commands
	parts      []namedPart
	answers    *rpc.Server // what it and its parts answer
	keyring    *keyring.Keyring
	api        *api.Server
	ways       *rendezvous.Ways
	recordings *recordings.Keeper
	audit      *audit.Keeper
	notifier   *notifier.Notifier
	backups    *backup.Keeper
	changes    roster.Changes
	time       fleetClock
	made       time.Time   // when it was started, by this host's clock
	settled    atomic.Bool // trust.json or Raft's configuration has named it
	fresh      bool        // its certificates came while this host ran
	ending     atomic.Bool // it is about to end: see endMember

	ctx     context.Context // ends when this host stops or is of the quorum no more
	cancel  context.CancelFunc
	running sync.WaitGroup
	abandon atomic.Bool // it ends because it is of the quorum no more: nothing is handed over
}
