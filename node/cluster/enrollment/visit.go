package enrollment

import (
	"context"
	"fmt"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/wire"
	"fleet/node/transport"
)

// visitTime is the timeout for Visit.
const visitTime = 3 * time.Second

// VisitOptions configures Visit.
type VisitOptions struct {
	Address string          // "host:port" of any fleet host
	Root    fleet.PublicKey // the fleet's root key
	Record  []byte          // this host's node record, to announce its address if it is a voter
	Now     func() time.Time
	Dial    transport.DialFunc // nil uses the default dialer

	// Trust is handed to the host, and Adopt gets the host's trust.json in return, unverified.
	// A release before 0.4.0 returns none.
	Trust []byte
	Adopt func(raw []byte)
}

// Visit asks the host at an address for the quorum's addresses, and also returns that host's
// identity. It uses the join endpoint, the only one that works without knowing the peer's ID
// or with an expired certificate. The returned addresses are unverified hints; a wrong one
// costs only a connection attempt.
func Visit(ctx context.Context, o VisitOptions) (identity.Peer, []Peer, error) {
	ctx, cancel := context.WithTimeout(ctx, visitTime)
	defer cancel()

	conn, err := transport.DialJoin(ctx, o.Dial, o.Address, fleet.Sum(o.Root[:]), o.Now)
	if err != nil {
		return identity.Peer{}, nil, err
	}
	defer conn.Close() //nolint:errcheck // the response was read, or an earlier error is returned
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

// maxPeers limits the addresses accepted from one response.
const maxPeers = 32

// peers returns the well-formed peers in a response.
func (a *answer) peers() []Peer {
	var peers []Peer
	for _, p := range a.Peers[:min(len(a.Peers), maxPeers)] {
		if _, err := fleet.ParseNodeID(string(p.Node)); err == nil && identity.CheckAddress(p.Address) == nil {
			peers = append(peers, Peer(p))
		}
	}
	return peers
}
