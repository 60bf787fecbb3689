package node

// This file is the system tests' only way into a host. Simulation puts fakes in, and Internals
// lets a test see the services. The product uses neither.

import (
	"context"
	"sync/atomic"
	"time"

	"fleet/node/agent/addressbook"
	"fleet/node/agent/admission"
	"fleet/node/agent/cloneguard"
	"fleet/node/agent/fleetview"
	"fleet/node/agent/heartbeat"
	"fleet/node/agent/hostcert"
	"fleet/node/agent/hoststatus"
	"fleet/node/agent/localsocket"
	"fleet/node/agent/membership"
	"fleet/node/agent/part"
	"fleet/node/agent/quorumrole"
	"fleet/node/agent/rebootguard"
	"fleet/node/agent/self"
	"fleet/node/agent/truststore"
	"fleet/node/agent/voter"
	"fleet/node/cluster/gossipkeys"
	"fleet/node/cluster/rootrecovery"
	"fleet/node/cluster/roster"
	"fleet/node/command/receiver"
	"fleet/node/command/runcmd"
	"fleet/node/feature/inventory"
	"fleet/node/feature/paramendpoint"
	"fleet/node/feature/patch"
	"fleet/node/feature/statemanager"
	"fleet/node/feature/upgradestep"
	"fleet/node/identity"
	"fleet/node/lib/lifecycle"
	"fleet/node/peer/presence"
	"fleet/node/peer/rpc"
	"fleet/node/peer/splice"
	"fleet/node/transport"
)

// Simulation has the settings of a simulated host. The zero value is for production.
type Simulation struct {
	// Parts returns additional parts. It is called when the host's own parts exist, but before
	// the command runner and the services that report on it.
	Parts func(*Node) []part.Named

	BootSystem     rebootguard.System // replaces the machine that a command reboots
	InventoryIndex inventory.Index    // replaces a voter's inventory index
	Roster         *roster.View       // a host list to share with other hosts, which saves memory
	HostsPerBeat   int                // see quiet.Config
}

// Internals has the services of a host that tests inspect or disturb. Add a field only if neither
// the API nor a method in host.go shows what a test needs.
type Internals struct {
	Config    *Config
	Lifecycle *lifecycle.Life
	Boot      string // identifies this run of the agent
	Started   time.Time

	// Identity and trust.
	Self         *self.Host
	TrustStore   *truststore.Store
	Credentials  *hostcert.Credentials
	CloneGuard   *cloneguard.Guard
	RootRecovery *rootrecovery.Replacement

	// Connections.
	Transport   *transport.Transport
	AddressBook *addressbook.Book
	Splices     *splice.Splicer
	GossipKeys  *gossipkeys.Keys
	LocalSocket func() *localsocket.Server

	// Heartbeats, and what the host learns from them.
	Beats        *presence.Beats
	Heartbeats   *heartbeat.Sender
	Clock        *presence.Clock
	Seen         *presence.Table
	Roster       *roster.View
	FleetView    *fleetview.View
	StatusReport *hoststatus.Reporter

	// The quorum.
	QuorumRole *quorumrole.Role
	Membership *membership.Manager
	Voter      func() *voter.Voter                       // returns nil unless the host is a quorum member
	VoterFor   func(identity.Peer) (*voter.Voter, error) // also authorizes a caller
	NoRelays   *atomic.Bool                              // makes a leader deliver every order itself

	// Commands and parts.
	Commands      *receiver.Orders
	Plugins       func() runcmd.Plugins
	Upgrades      *upgradestep.Upgrader
	Patches       *patch.Part
	Inventory     *inventory.Inventory
	ParamEndpoint *paramendpoint.Endpoint
	Associations  *statemanager.Reconciler
}

// InternalsOf returns the services that a host has built so far.
//
// It is not a method, because the linker would keep an exported method in the binary.
func InternalsOf(n *Node) Internals {
	return Internals{
		Config:    &n.cfg,
		Lifecycle: n.life,
		Boot:      n.boot,
		Started:   n.started,

		Self:         n.self,
		TrustStore:   n.trustStore,
		Credentials:  n.credentials,
		CloneGuard:   n.cloneGuard,
		RootRecovery: n.rootRecovery,

		Transport:   n.transport,
		AddressBook: n.addressBook,
		Splices:     n.splices,
		GossipKeys:  n.ringKeys,
		LocalSocket: n.localSocket,

		Beats:        n.beats,
		Heartbeats:   n.heartbeats,
		Clock:        n.clock,
		Seen:         n.seen,
		Roster:       n.view,
		FleetView:    n.fleetView,
		StatusReport: n.statusReport,

		QuorumRole: n.quorumRole,
		Membership: n.membership,
		Voter:      n.voter.Load,
		VoterFor:   n.memberFor,
		NoRelays:   &n.direct,

		Commands:      n.commands,
		Plugins:       n.plugins,
		Upgrades:      n.upgrades,
		Patches:       n.patches,
		Inventory:     n.inventory,
		ParamEndpoint: n.paramEndpoint,
		Associations:  n.associations,
	}
}

// StartMinimal is Start for a benchmark with thousands of hosts. It starts only the port, commands,
// reverse connections and heartbeats. No part runs, so register adds handlers in their place.
func StartMinimal(n *Node, register func(*rpc.Server)) {
	n.rpcServer = rpc.NewServer(n.Log("rpc"), rpc.Methods, admission.PeerOf)
	n.commands.Answer(n.rpcServer)
	rpc.MethodGetBlob.Handle(n.rpcServer, n.getBlob)
	register(n.rpcServer)

	go n.finish(n.startTransport())
	n.life.Run("rpc", func(ctx context.Context) error { return n.rpcServer.Serve(ctx, n.transport.Listener(transport.RPC)) })
	n.life.Run("agent", n.commands.Run)
	n.connectToVoters()
}
