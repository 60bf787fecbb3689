package rpc

// On a quiet duplex connection, the host pings less often, and TCP keepalive shows that the
// other machine is reachable. Package quiet decides when to use it.

import (
	"iter"
	"maps"
	"slices"
	"time"

	"fleet/node/fleet"
)

// MaxQuiet is the most that a host may add to the interval between its pings.
const MaxQuiet = 90 * time.Second

// watchable is implemented by transport.Conn.
type watchable interface {
	KeepAlive() bool
	Silence() (time.Duration, bool)
}

// setQuiet lengthens the silence that this end tolerates, and reports whether that changed. It
// does nothing if the kernel cannot watch the connection instead.
func (d *duplex) setQuiet(extra time.Duration) bool {
	extra = min(extra, MaxQuiet).Truncate(time.Second)
	if extra == d.quietFor() {
		return false
	}
	if extra > 0 {
		conn, ok := d.conn.(watchable)
		if !ok || !conn.KeepAlive() {
			return false
		}
	}
	d.quiet.Store(int64(extra))
	return true
}

func (d *duplex) quietFor() time.Duration { return time.Duration(d.quiet.Load()) }

// Link is one end of a duplex connection. Links are equal if they are the same connection.
type Link struct{ d *duplex }

// Exists reports whether l is not the zero Link.
func (l Link) Exists() bool { return l.d != nil }

// Quiet reports whether the host has lengthened the interval between its pings.
func (l Link) Quiet() bool { return l.d != nil && l.d.quietFor() > 0 }

// Check returns how long ago the other machine last acknowledged a packet, or false if that is
// unknown. It closes a quiet connection on which that was too long ago, because the kernel sends
// no keepalive probes while it retransmits data. It saves the time for Acknowledged.
func (l Link) Check() (silence time.Duration, ok bool) {
	if l.d == nil {
		return 0, false
	}
	conn, ok := l.d.conn.(watchable)
	if !ok {
		return 0, false
	}
	silence, ok = conn.Silence()
	if !ok {
		return 0, false
	}

	if l.Quiet() && silence > duplexSilence {
		go l.d.Close() //nolint:errcheck // the peer is gone, and closing TLS can block for seconds
		return 0, false
	}

	afterOpening := time.Since(l.d.opened) - silence
	l.d.acknowledged.Store(int64(afterOpening))
	return silence, true
}

// Acknowledged returns the time of the last acknowledgement that Check has found, or else when the
// connection was opened. Unlike Check, it makes no system call.
func (l Link) Acknowledged() time.Time {
	return l.d.opened.Add(time.Duration(l.d.acknowledged.Load()))
}

// Wake asks the host of a quiet connection for a heartbeat. It does not block.
func (l Link) Wake() {
	go l.d.send(segmentWake, 0, nil) //nolint:errcheck // a failure closes the connection
}

// Wakes returns how often the voter has called Wake.
func (l Link) Wakes() uint32 {
	if l.d == nil {
		return 0
	}
	return l.d.wakes.Load()
}

// Uplink returns this host's connection to a voter, or the zero Link.
func (c *Client) Uplink(voter fleet.NodeID) Link {
	c.mu.Lock()
	defer c.mu.Unlock()
	if u := c.uplinks[QuorumHost(voter)]; u != nil {
		return Link{u.duplex}
	}
	return Link{}
}

// QuietUplinks adds extra to the interval between pings on all connections to voters, and tells
// the voters.
func (c *Client) QuietUplinks(extra time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, u := range c.uplinks {
		if u.setQuiet(max(extra, 0)) {
			go u.sendPing()
		}
	}
}

// CountQuietUplinks returns the number of voters to which this host has a quiet connection.
func (c *Client) CountQuietUplinks() (n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, u := range c.uplinks {
		if u.quietFor() > 0 {
			n++
		}
	}
	return n
}

// Downlink returns a host's connection to this voter, or the zero Link.
func (c *Client) Downlink(host fleet.NodeID) Link {
	c.mu.Lock()
	defer c.mu.Unlock()
	if pc := c.reverse[host]; pc != nil {
		return Link{pc.duplex}
	}
	return Link{}
}

// QuietDownlinks yields the quiet connections of hosts to this voter.
func (c *Client) QuietDownlinks() iter.Seq2[fleet.NodeID, Link] {
	return func(yield func(fleet.NodeID, Link) bool) {
		// Copy the list, so that the caller's loop does not run under the lock.
		c.mu.Lock()
		all := make([]*peerConn, 0, len(c.reverse))
		all = slices.AppendSeq(all, maps.Values(c.reverse))
		c.mu.Unlock()

		for _, pc := range all {
			link := Link{pc.duplex}
			if !link.Quiet() {
				continue
			}
			if !yield(pc.target.Node, link) {
				return
			}
		}
	}
}
