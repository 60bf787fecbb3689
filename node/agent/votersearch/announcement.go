package votersearch

import (
	"slices"
	"time"

	"fleet/node/agent/addressbook"
	"fleet/node/agent/hostcert"
	"fleet/node/transport"
)

// This file handles the announcement with which a voter tells other hosts its address. The
// announcement is its node record: a signed statement of its ID and address. A record's epoch is
// the time of signing in Unix seconds, so the highest epoch has the current address.

// moveFresh is how long after a voter's address change its existing connections are assumed to
// be dead. TCP would take minutes to detect that.
const moveFresh = 30 * time.Second

// HandleAnnouncement processes a voter's node record from an unauthenticated sender. The
// record is accepted if the voter's own issuing key signed it and it is the newest so far. A
// wrong address costs at most one dial attempt.
func (vs *Search) HandleAnnouncement(record []byte) {
	r, err := vs.cfg.Credentials.Verify(record)
	if err != nil {
		vs.cfg.Logger.Debug("rejected a voter's node record", "err", err)
		return
	}
	isOtherVoter := r.Node != vs.cfg.Self.ID() && slices.Contains(vs.cfg.Self.Voters(), r.Node)
	if !isOtherVoter || !hostcert.SignedItself(vs.cfg.Self.Trust(), &r) {
		return
	}

	// Newer also records the epoch, so that a replayed record has no effect.
	if !vs.cfg.Addresses.Places.Newer(r.Node, r.Epoch) {
		return
	}

	addr := r.Addr.String()
	before := vs.cfg.Addresses.Places.Of(r.Node)
	vs.cfg.Addresses.Places.Put(r.Node, addr)
	if isLatestInFamily(before, addr) {
		return // the voter has not moved
	}

	vs.cfg.Logger.Info("voter address changed", "peer", r.Node, "addr", addr)

	// After a recent move, drop the connections to the voter's other addresses, which are probably dead.
	signedAt := time.Unix(int64(r.Epoch), 0)
	if vs.cfg.Now().Sub(signedAt) < moveFresh {
		vs.cfg.Transport.Abandon(func(c *transport.Conn) bool {
			return c.Peer.Node == r.Node && transport.AddrOf(c.RemoteAddr()) != r.Addr.Addr()
		})
	}

	vs.cfg.Beats.Kick()
	if !vs.reachesQuorum() { // the voter may know the other voters' addresses
		vs.cfg.Addresses.SeekNow()
	}
}

// isLatestInFamily reports whether addr is the most recent IPv4 or IPv6 address in known, which has
// the most recent first. A dual-stack voter has an address in each family, so only a change within
// one family is a move.
func isLatestInFamily(known []string, addr string) bool {
	for _, candidate := range known {
		if addressbook.Family(candidate) == addressbook.Family(addr) {
			return candidate == addr
		}
	}
	return false
}
