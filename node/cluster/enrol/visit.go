package enrol

import (
	"context"
	"fmt"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/wire"
	"fleet/node/transport"
)

// visitTime bounds one visit.
const visitTime = 3 * time.Second

// VisitOptions says where Visit asks, and what it tells.
type VisitOptions struct {
	Address string          // "host:port", of whichever host is there
	Root    fleet.PublicKey // of the fleet
	Record  []byte          // this host's node record if it votes: where it is now
	Now     func() time.Time
	Dial    transport.DialFunc // nil: the system's

	// Trust is handed to the host, and Adopt gets the host's trust.json in return, unverified.
	// A release before 0.4.0 returns none.
	Trust []byte
	Adopt func(raw []byte)
}

// Visit asks the host at an address where the quorum is, and gives which host of
// the fleet answered. It goes through the door for joiners: nothing else opens
// without the other's ID, or with a certificate that has ended. Where the answer
// says that a host is is as good as who says it; to find out costs a try.
func Visit(ctx context.Context, o VisitOptions) (identity.Peer, []Peer, error) {
	ctx, cancel := context.WithTimeout(ctx, visitTime)
	defer cancel()
	conn, err := transport.DialJoin(ctx, o.Dial, o.Address, fleet.Sum(o.Root[:]), o.Now)
	if err != nil {
		return identity.Peer{}, nil, err
	}
	defer conn.Close() //nolint:errcheck // the answer was read or the error says more
	deadline, _ := ctx.Deadline()
	if err := conn.SetDeadline(deadline); err != nil {
		return identity.Peer{}, nil, err
	}
	if err := writeMessage(conn, &hello{Version: 1, Record: o.Record, Trust: o.Trust}); err != nil {
		return identity.Peer{}, nil, fmt.Errorf("query %s: %w", o.Address, err)
	}
	var a answer
	if err := wire.ReadMessage(conn, maxAnswer, &a); err != nil {
		return identity.Peer{}, nil, fmt.Errorf("read response from %s: %w", o.Address, err)
	}
	if len(a.Trust) > 0 && o.Adopt != nil {
		o.Adopt(a.Trust)
	}
	return conn.Peer, a.peers(), nil
}

// maxPeers is how many addresses of one answer are read.
const maxPeers = 32

// peers are the addresses in an answer that can be dialled.
func (a *answer) peers() []Peer {
	var peers []Peer
	for _, p := range a.Peers[:min(len(a.Peers), maxPeers)] {
		if _, err := fleet.ParseNodeID(string(p.Node)); err == nil && identity.CheckAddress(p.Address) == nil {
			peers = append(peers, Peer(p))
		}
	}
	return peers
}
