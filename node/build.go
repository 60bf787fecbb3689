package node

import (
	"sync"

	"fleet/node/agent/addressbook"
	"fleet/node/agent/addresswatch"
	"fleet/node/agent/admission"
	"fleet/node/agent/cloneguard"
	"fleet/node/agent/departure"
	"fleet/node/agent/fleetview"
	"fleet/node/agent/gossipring"
	"fleet/node/agent/heartbeat"
	"fleet/node/agent/hostcert"
	"fleet/node/agent/hoststatus"
	"fleet/node/agent/joinendpoint"
	"fleet/node/agent/linkprobe"
	"fleet/node/agent/localsocket"
	"fleet/node/agent/membership"
	"fleet/node/agent/quorumrole"
	"fleet/node/agent/raftmember"
	"fleet/node/agent/rebootguard"
	"fleet/node/agent/self"
	"fleet/node/agent/trustexchange"
	"fleet/node/agent/truststore"
	"fleet/node/agent/voter"
	"fleet/node/agent/votersearch"
	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/peer/rpc"
)

// This file builds the services. Each one is built after those that it needs.

// buildPeers builds the services with which this host finds and dials other hosts.
func (n *Node) buildPeers(saved *self.Saved) {
	n.fleetView = fleetview.New(fleetview.Config{
		Self:      n.self,
		Member:    n.raftMember,
		Clock:     n.clock,
		Roster:    n.view,
		Seen:      n.seen,
		Heartbeat: n.cfg.Timing.Heartbeat,
		Now:       n.cfg.Now,
	})

	n.addressBook = addressbook.New(addressbook.Config{
		Self:      n.self,
		View:      n.fleetView,
		Member:    n.raftMember,
		Transport: n.transport,
		Ring:      n.Ring,
		Roster:    n.view,
		Advertise: n.cfg.Advertise,
		Peers:     saved.Peers,
	})
	n.rpc = rpc.NewClient(n.addressBook.DialRPC(fleet.RoleAgent))
}

// buildTrust builds the services that keep trust.json and this host's certificate up to date.
func (n *Node) buildTrust(saved *self.Saved) {
	n.quorumRole = quorumrole.New(quorumrole.Config{
		Self:    n.self,
		Member:  n.raftMember,
		Beats:   n.beats,
		Level:   n.cfg.Level,
		Retired: saved.Retired,
		Now:     n.cfg.Now,
		Logger:  n.log,
	})

	n.trustStore = truststore.New(truststore.Config{
		Self:      n.self,
		Member:    n.raftMember,
		Role:      n.quorumRole,
		Transport: n.transport,
		Ring:      n.Ring,
		Beats:     n.beats,
		Clock:     n.clock,
		Logger:    n.log,
	})

	n.credentials = hostcert.New(hostcert.Config{
		Self:       n.self,
		View:       n.fleetView,
		Addresses:  n.addressBook,
		Trust:      n.trustStore,
		Life:       n.life,
		RPC:        n.rpc,
		Ring:       n.Ring,
		WallClocks: n.wallClocks,
		Record:     saved.Record,
		Now:        n.cfg.Now,
		Logger:     n.log,
	})
	n.addressBook.SetDetected(n.credentials.EnrolledAt())

	n.trustExchange = trustexchange.New(trustexchange.Config{
		Self:        n.self,
		View:        n.fleetView,
		Addresses:   n.addressBook,
		Trust:       n.trustStore,
		Credentials: n.credentials,
		RPC:         n.rpc,
		Ring:        n.Ring,
		Dial:        n.cfg.Dial,
		Now:         n.cfg.Now,
		Logger:      n.log,
	})
}

// buildNetwork builds the services that admit peers, and keep this host connected when addresses change.
func (n *Node) buildNetwork() {
	n.cloneGuard = cloneguard.New(cloneguard.Config{
		Self:        n.self,
		View:        n.fleetView,
		Member:      n.raftMember,
		Addresses:   n.addressBook,
		Credentials: n.credentials,
		Exchange:    n.trustExchange,
		Life:        n.life,
		Boot:        n.boot,
		Advertise:   n.cfg.Advertise,
		Dial:        n.cfg.Dial,
		Now:         n.cfg.Now,
		Logger:      n.log,
	})

	n.admission = admission.New(admission.Config{
		Self:   n.self,
		View:   n.fleetView,
		Member: n.raftMember,
		Clones: n.cloneGuard,
		Now:    n.cfg.Now,
	})

	n.voterSearch = votersearch.New(votersearch.Config{
		Self:        n.self,
		View:        n.fleetView,
		Member:      n.raftMember,
		Addresses:   n.addressBook,
		Trust:       n.trustStore,
		Credentials: n.credentials,
		Exchange:    n.trustExchange,
		Transport:   n.transport,
		Beats:       n.beats,
		Heard:       n.heard,
		Now:         n.cfg.Now,
		Logger:      n.log,
	})

	n.gossipRing = gossipring.New(gossipring.Config{
		Self:         n.self,
		View:         n.fleetView,
		Addresses:    n.addressBook,
		Trust:        n.trustStore,
		Credentials:  n.credentials,
		Life:         n.life,
		Transport:    n.transport,
		RPC:          n.rpc,
		GossipKeys:   n.ringKeys,
		Roster:       n.view,
		Fast:         n.cfg.Timing.Fast,
		Crowded:      n.cfg.Timing.Crowded,
		GossipLogger: n.ringLog,
		Logger:       n.log,
	})

	n.addressWatch = addresswatch.New(addresswatch.Config{
		Self:        n.self,
		View:        n.fleetView,
		Member:      n.raftMember,
		Addresses:   n.addressBook,
		Credentials: n.credentials,
		Clones:      n.cloneGuard,
		Gossip:      n.gossipRing,
		Transport:   n.transport,
		RPC:         n.rpc,
		Beats:       n.beats,
		Advertise:   n.cfg.Advertise,
		Logger:      n.log,
	})

	n.linkProbe = linkprobe.New(linkprobe.Config{
		Self:      n.self,
		View:      n.fleetView,
		Member:    n.raftMember,
		Addresses: n.addressBook,
		Admission: n.admission,
		Transport: n.transport,
		Dial:      n.cfg.Dial,
		Now:       n.cfg.Now,
	})
}

// openVoter builds the services of a quorum member. It runs whenever this host joins the quorum.
func (n *Node) openVoter(fresh bool) (*voter.Voter, error) {
	return voter.Open(voter.Config{
		Self:           n.self,
		View:           n.fleetView,
		Addresses:      n.addressBook,
		Role:           n.quorumRole,
		Trust:          n.trustStore,
		Exchange:       n.trustExchange,
		Links:          n.linkProbe,
		Disk:           n.space,
		Life:           n.life,
		Transport:      n.transport,
		RPC:            n.rpc,
		RPCServer:      n.rpcServer,
		Ring:           n.Ring,
		Beats:          n.beats,
		Seen:           n.seen,
		NextRoot:       n.rootRecovery,
		Orders:         n.commands,
		Files:          n.files,
		Program:        n.upgrades,
		HostParts:      n.parts,
		Rebooting:      n.rebootGuard.Rebooting,
		Version:        n.cfg.Version,
		AuditRetention: n.cfg.AuditRetention,
		AskFrom:        n.cfg.AskFrom,
		Fast:           n.cfg.Timing.Fast,
		Crowded:        n.cfg.Timing.Crowded,
		RaftMultiplier: max(n.cfg.Timing.RaftMultiplier, 1),
		Memory:         n.cfg.Memory,
		Direct:         n.cfg.Direct,
		NoRelays:       n.direct.Load,
		HostsPerBeat:   n.cfg.Simulation.HostsPerBeat,
		Index:          n.cfg.Simulation.InventoryIndex,
		At:             n.cfg.At,
		StopTimeout:    stopTimeout,
		Now:            n.cfg.Now,
		Logger:         n.log,
	}, fresh)
}

// buildReporting builds the services that report the state of the parts and of the command runner.
func (n *Node) buildReporting() {
	n.statusReport = hoststatus.New(hoststatus.Config{
		Self:       n.self,
		View:       n.fleetView,
		Voter:      n.voter.Load,
		Addresses:  n.addressBook,
		Role:       n.quorumRole,
		Trust:      n.trustStore,
		Clones:     n.cloneGuard,
		Gossip:     n.gossipRing,
		Disk:       n.space,
		Life:       n.life,
		Beats:      n.beats,
		Clock:      n.clock,
		WallClocks: n.wallClocks,
		Heard:      n.heard,
		Roster:     n.view,
		NextRoot:   n.rootRecovery,
		Orders:     n.commands,
		HostParts:  n.parts,
		Version:    n.cfg.Version,
		Settings:   n.cfg.Settings,
		Cgroups:    n.cfg.Cgroups,
		Now:        n.cfg.Now,
	})

	n.heartbeats = heartbeat.New(heartbeat.Config{
		Self:         n.self,
		View:         n.fleetView,
		Member:       n.raftMember,
		Voter:        n.voter.Load,
		Addresses:    n.addressBook,
		Role:         n.quorumRole,
		Trust:        n.trustStore,
		Credentials:  n.credentials,
		Exchange:     n.trustExchange,
		Gossip:       n.gossipRing,
		Status:       n.statusReport,
		Life:         n.life,
		RPC:          n.rpc,
		GossipKeys:   n.ringKeys,
		Beats:        n.beats,
		WallClocks:   n.wallClocks,
		Heard:        n.heard,
		Roster:       n.view,
		NextRoot:     n.rootRecovery,
		Program:      n.upgrades,
		Inventory:    n.inventory,
		Associations: n.associations,
		Rebooted:     sync.OnceValue(n.drains.Rebooting), // the first heartbeat precedes the command's next step
		Boot:         n.boot,
		Version:      n.cfg.Version,
		Now:          n.cfg.Now,
		Logger:       n.log,
	})
}

// buildMembership builds the services with which this host joins or leaves the quorum, and leaves the fleet.
func (n *Node) buildMembership() {
	n.departure = departure.New(departure.Config{
		Self:        n.self,
		View:        n.fleetView,
		Member:      n.raftMember,
		Credentials: n.credentials,
		Exchange:    n.trustExchange,
		Clones:      n.cloneGuard,
		Status:      n.statusReport,
		Life:        n.life,
		RPC:         n.rpc,
		Beats:       n.beats,
		Orders:      n.commands,
		Now:         n.cfg.Now,
		Logger:      n.log,
	})

	n.membership = membership.New(membership.Config{
		Self:      n.self,
		Voter:     &n.voter,
		Addresses: n.addressBook,
		Role:      n.quorumRole,
		Trust:     n.trustStore,
		Exchange:  n.trustExchange,
		Disk:      n.space,
		Life:      n.life,
		RPC:       n.rpc,
		Memory:    n.cfg.Memory,
		OpenVoter: n.openVoter,
		Now:       n.cfg.Now,
		Logger:    n.log,
	})
}

// localSocket builds the server for requests from this machine.
func (n *Node) localSocket() *localsocket.Server {
	return localsocket.New(localsocket.Config{
		Self:       n.self,
		View:       n.fleetView,
		Voter:      n.voter.Load,
		Status:     n.statusReport,
		Heartbeats: n.heartbeats,
		Departure:  n.departure,
		Life:       n.life,
		RPC:        n.rpc,
		Splices:    n.splices,
		NextRoot:   n.rootRecovery,
		Started:    n.started,
		Version:    n.cfg.Version,
		Socket:     n.cfg.Socket,
		Levels:     n.cfg.Levels,
		Logger:     n.log,
	})
}

// joinServer builds the server for the join endpoint.
func (n *Node) joinServer() *enrollment.Server {
	return joinendpoint.New(joinendpoint.Config{
		Self:      n.self,
		Voter:     n.voter.Load,
		Addresses: n.addressBook,
		Trust:     n.trustStore,
		Clones:    n.cloneGuard,
		Search:    n.voterSearch,
		Transport: n.transport,
		Now:       n.cfg.Now,
	})
}

// raftMember returns this host's membership of the quorum, or nil.
func (n *Node) raftMember() *raftmember.Member {
	if m := n.voter.Load(); m != nil {
		return m.Member
	}
	return nil
}

func (n *Node) bootSystem() rebootguard.System {
	if n.cfg.Simulation.BootSystem != nil {
		return n.cfg.Simulation.BootSystem
	}
	return rebootguard.RealSystem{Patches: n.patches}
}
