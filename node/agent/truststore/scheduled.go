package truststore

// A voter has a duplex connection from every host, and looking them all up in the registry is most
// of the cost of a recheck. That lookup is usually needless. Such a connection is admitted only if
// its host is in the registry, and the host stays there until it is removed or the whole state is
// replaced. While neither happens, only the host's certificate can become invalid.

import (
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/transport"
)

// settleTime is how long all connections are rechecked in full after a removal. One pass would
// miss a connection that was admitted just before the removal, but was still in its handshake.
const settleTime = time.Minute

// removalWatch tracks when a host may last have left the registry.
type removalWatch struct {
	channel <-chan struct{} // from WatchRemovals; it differs after a removal, and in a replaced state
	changed time.Time
}

func (w *removalWatch) observe(channel <-chan struct{}) {
	if channel != w.channel {
		w.channel = channel
		w.changed = time.Now()
	}
}

// recheckOnSchedule has the effect of Recheck.
func (s *Store) recheckOnSchedule(removals *removalWatch) {
	member := s.cfg.Member()
	if member == nil {
		s.Recheck()
		return
	}

	removals.observe(member.Store().WatchRemovals())
	if time.Since(removals.changed) < settleTime {
		s.Recheck()
		return
	}

	trust := s.cfg.Self.Trust()
	s.cfg.Transport.RecheckExcept(func(c *transport.Conn, now time.Time) bool { return isCertifiedDuplex(c, trust, now) })
	s.recheckGossip()
}

// isCertifiedDuplex reports whether c is a duplex connection from a host whose certificate is valid.
func isCertifiedDuplex(c *transport.Conn, trust *identity.Trust, now time.Time) bool {
	if c.Proto != transport.Duplex || c.Peer.Role != fleet.RoleAgent {
		return false
	}
	return now.Before(c.Peer.NotAfter) && trust.Issuer(c.Peer.Issuer, now)
}
