package node

import (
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
	"fleet/node/agent/part"
	"fleet/node/agent/quorumrole"
	"fleet/node/agent/rebootguard"
	"fleet/node/agent/self"
	"fleet/node/agent/trustexchange"
	"fleet/node/agent/truststore"
	"fleet/node/agent/voter"
	"fleet/node/agent/votersearch"
	"fleet/node/cluster/gossipkeys"
	"fleet/node/cluster/nextroot"
	"fleet/node/cluster/roster"
	"fleet/node/command/orders"
	"fleet/node/feature/apps"
	"fleet/node/feature/assignments"
	"fleet/node/feature/filestore"
	"fleet/node/feature/inventory"
	"fleet/node/feature/patch"
	"fleet/node/feature/program"
	"fleet/node/lib/life"
	"fleet/node/peer/presence"
	"fleet/node/peer/rpc"
	"fleet/node/peer/splice"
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

	voter  atomic.Pointer[voter.Voter] // nil unless this host is a quorum member
	direct atomic.Bool                 // disables relays while this host leads, for comparisons in tests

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
	statusReport  *hoststatus.Reporter
	heartbeats    *heartbeat.Sender
	departure     *departure.Departure
}
