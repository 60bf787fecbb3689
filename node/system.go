package node

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"fleet/node/agent/addressbook"
	"fleet/node/agent/addresswatch"
	"fleet/node/agent/admission"
	"fleet/node/agent/cloneguard"
	"fleet/node/agent/delivery"
	"fleet/node/agent/diskspace"
	"fleet/node/agent/fleetview"
	"fleet/node/agent/gossipring"
	"fleet/node/agent/heartbeatreply"
	"fleet/node/agent/hostcert"
	"fleet/node/agent/linkprobe"
	"fleet/node/agent/part"
	"fleet/node/agent/quorumrole"
	"fleet/node/agent/raftmember"
	"fleet/node/agent/rebootguard"
	"fleet/node/agent/self"
	"fleet/node/agent/trustexchange"
	"fleet/node/agent/truststore"
	"fleet/node/agent/votersearch"
	"fleet/node/agent/votertrust"
	"fleet/node/api"
	"fleet/node/cluster/audit"
	"fleet/node/cluster/backup"
	"fleet/node/cluster/control"
	"fleet/node/cluster/crosscheck"
	"fleet/node/cluster/gossipkeys"
	"fleet/node/cluster/nextroot"
	"fleet/node/cluster/roster"
	"fleet/node/command/copies"
	"fleet/node/command/cosign"
	"fleet/node/command/orders"
	"fleet/node/feature/advisories"
	"fleet/node/feature/apps"
	"fleet/node/feature/assignments"
	"fleet/node/feature/facts"
	"fleet/node/feature/filestore"
	"fleet/node/feature/inventory"
	"fleet/node/feature/keyring"
	"fleet/node/feature/notifier"
	"fleet/node/feature/patch"
	"fleet/node/feature/patchgate"
	"fleet/node/feature/program"
	"fleet/node/feature/recordings"
	"fleet/node/feature/rendezvous"
	"fleet/node/lib/life"
	"fleet/node/peer/presence"
	"fleet/node/peer/reach"
	"fleet/node/peer/rpc"
	"fleet/node/peer/splice"
	"fleet/node/system/blob"
	"fleet/node/transport"
)

// system is the state shared by all services of a host: its identity and its subsystems from
// other packages.
type system struct {
	cfg     Config
	log     *slog.Logger
	life    *life.Life
	boot    string    // identifies this run of the agent
	started time.Time // when New was called

	nextRoot *nextroot.Replacement

	member atomic.Pointer[member] // nil unless this host is a quorum member
	direct atomic.Bool            // disables relays while this host leads, for comparisons in tests

	transport *transport.Transport
	rpcServer *rpc.Server
	rpc       *rpc.Client // uses the agent identity; member.rpc uses the quorum identity
	splices   *splice.Splicer

	beats      *presence.Beats
	clock      *presence.Clock
	wallClocks *presence.Clock // the voters' wall clocks; fleet time can be ahead of them
	heard      *roster.Voters
	view       *roster.View
	seen       *presence.Table

	parts         []part.Named
	orders        *orders.Orders
	program       *program.Program
	patches       *patch.Part
	files         *filestore.Store
	inventory     *inventory.Inventory
	apps          *apps.Apps
	assignments   *assignments.Reconciler
	self          *self.Host
	space         *diskspace.Space
	fleetView     *fleetview.View
	addressBook   *addressbook.Book
	quorumRole    *quorumrole.Role
	trustStore    *truststore.Store
	credentials   *hostcert.Credentials
	trustExchange *trustexchange.Exchange
	cloneGuard    *cloneguard.Guard
	admission     *admission.Gate
	voterSearch   *votersearch.Search
	ringKeys      *gossipkeys.Keys
	ringLog       *slog.Logger
	gossipRing    *gossipring.Ring
	addressWatch  *addresswatch.Watcher
	linkProbe     *linkprobe.Prober
	rebootGuard   *rebootguard.Guard
}

// member is the state of a quorum member. An eligible host replicates the log and serves the
// API; a voter also votes and signs.
type member struct {
	n             *system
	Member        *raftmember.Member
	trust         *votertrust.Propagator
	control       *control.Control
	signer        *cosign.Signer
	delivery      *delivery.Delivery
	responder     *heartbeatreply.Responder
	copies        *copies.Replicator
	checks        *crosscheck.Checker
	gossipKeys    *gossipkeys.Rotation
	reach         *reach.Prober
	patchGate     *patchgate.Gate
	stores        *filestore.Registry
	facts         *facts.Facts
	advisories    *advisories.Library
	puller        *inventory.Puller
	assigner      *assignments.Assigner
	histories     *blob.Store // archived invocations of finished commands
	parts         []part.Named
	rpcHandlers   *rpc.Server // RPC handlers of the member and its parts
	keyring       *keyring.Keyring
	api           *api.Server
	sessionRoutes *rendezvous.ReverseDialer
	recordings    *recordings.Store
	audit         *audit.Maintainer
	notifier      *notifier.Notifier
	backups       *backup.Scheduler

	ctx     context.Context // canceled when this host stops or leaves the quorum
	cancel  context.CancelFunc
	running sync.WaitGroup
	abandon atomic.Bool // stopping because it left the quorum, so there is no handover
}
