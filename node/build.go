package node

import (
	"fleet/node/agent/addressbook"
	"fleet/node/agent/fleetview"
	"fleet/node/agent/self"
	"fleet/node/fleet"
	"fleet/node/peer/rpc"
)

// This file builds the services. Each one is built after those that it needs.

// buildPeers builds the services with which this host finds, dials and admits other hosts.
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
