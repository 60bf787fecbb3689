package gossip

// This file has the configuration of a Ring, and the memberlist settings that are derived from it.

import (
	"context"
	"log"
	"log/slog"
	"net"
	"net/netip"
	"time"

	"github.com/hashicorp/memberlist"

	"fleet/node/fleet"
	"fleet/node/identity"
)

// DefaultMaxMembers is the default member limit: a full fleet, plus removed hosts that are
// still listed. It also bounds the state exchange, at 256 bytes per member and 3 MiB in total.
const DefaultMaxMembers = fleet.MaxHosts + 2000

// Config configures a Ring. It must not be modified after New.
type Config struct {
	Fleet fleet.ID
	Cell  string // part of a ring's label; may be empty
	Self  fleet.NodeID

	// Keys are the gossip keys, 32 bytes each. The first encrypts; all can decrypt.
	Keys [][]byte

	// Record returns this host's current signed node record.
	Record func() []byte

	// Verify checks a node record: signature, issuer, expiry. It may be called
	// with memberlist's lock held, and must not block or call the ring.
	Verify func([]byte) (identity.NodeRecord, error)

	// Blocked reports whether a node was removed from the fleet. Nothing is sent to a blocked
	// node, so probes fail and the ring drops it. Blocked may be nil. It must not block or call
	// the ring.
	Blocked func(fleet.NodeID) bool

	// Packet is the shared UDP socket; the ring reads it and does not close it.
	Packet net.PacketConn

	// Listener yields the ring's streams, from peers whose certificate was
	// checked. Once started, the ring closes it.
	Listener net.Listener

	// Dial opens a stream to a node and verifies the node's identity.
	Dial func(ctx context.Context, node fleet.NodeID, addr string) (net.Conn, error)

	// Advertise is the address at which other members reach this host. It must match the node record.
	Advertise netip.AddrPort

	// Seeds returns the hosts that should be members, for the rejoin loop. If it is nil, the loop
	// does not run and the caller must call Join.
	Seeds func() []Seed

	// Listed asks a member over mutual TLS whether it lists this host as alive. Nil disables the
	// self-check.
	Listed func(ctx context.Context, node fleet.NodeID) (bool, error)

	// Renew fetches a newer node record for this host, which Record then returns. It is nil if
	// renewal is unavailable.
	Renew func(ctx context.Context) error

	// MaxMembers limits the number of members; 0 means DefaultMaxMembers.
	MaxMembers int

	// Fast shortens the intervals, for development and tests on one machine. Crowded lengthens
	// them, for running hundreds of members on one machine.
	Fast, Crowded bool

	// Logger is required.
	Logger *slog.Logger
}

// settings returns the memberlist configuration, based on its LAN defaults.
func (r *Ring) settings() *memberlist.Config {
	c := memberlist.DefaultLANConfig()
	if r.cfg.Crowded {
		c = memberlist.DefaultWANConfig()
	}
	c.Name = string(r.cfg.Self)
	c.Transport = r.port
	c.ProtocolVersion = protocolVersion
	c.DelegateProtocolMin, c.DelegateProtocolVersion, c.DelegateProtocolMax = 1, 1, 1

	// The outbox builds packets and retransmits.
	c.UDPBufferSize = batchSize
	c.RetransmitMult = 0

	c.EnableCompression = false         // records are mostly signatures, which LZW makes larger
	c.DeadNodeReclaimTime = time.Second // safe because members.admit prevents impersonation
	c.HandoffQueueDepth = 4096
	c.Delegate = delegate{r.members, r.port.outbox}
	c.Alive, c.Events, c.Conflict = r.members, r.members, r.members
	c.Logger = log.New(newLogBridge(r.cfg.Logger), "", 0)

	if r.cfg.Fast {
		c.ProbeInterval = 500 * time.Millisecond
		c.ProbeTimeout = 200 * time.Millisecond
		c.GossipInterval = 100 * time.Millisecond
		c.PushPullInterval = 10 * time.Second
		c.GossipToTheDeadTime = 10 * time.Second
		c.SuspicionMult = 3
		c.TCPTimeout = 5 * time.Second
	}
	return c
}
