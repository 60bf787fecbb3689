package gossip

import (
	"cmp"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"fleet/node/fleet"
)

// Per-second packet limits, enforced before decryption. A normal member sends three packets
// per gossip interval plus a few probes, far below the limit. Members are recognized by the
// address in their signed record, so a flood from a member's address, even a spoofed one,
// exhausts only that member's budget. All unknown addresses, including members behind NAT,
// share one budget.
const (
	packetsPerMember    = 128
	packetsPerStrangers = 256
)

// budget counts packets per source in the current second. Its size is bounded by the number of
// members. It is not safe for concurrent use.
type budget struct {
	second    int64
	members   map[netip.AddrPort]int
	strangers int
}

// take counts a packet and reports whether its source is within the limit.
func (b *budget) take(from netip.AddrPort, member bool, now time.Time) bool {
	if second := now.Unix(); second != b.second || b.members == nil {
		*b = budget{second: second, members: make(map[netip.AddrPort]int)}
	}
	if !member {
		b.strangers++
		return b.strangers <= packetsPerStrangers
	}
	b.members[from]++
	return b.members[from] <= packetsPerMember
}

// sourceOf returns a packet's source address, normalized as in node records.
func sourceOf(from net.Addr) netip.AddrPort {
	var at netip.AddrPort
	if udp, ok := from.(*net.UDPAddr); ok {
		at = udp.AddrPort()
	} else if parsed, err := netip.ParseAddrPort(from.String()); err == nil {
		at = parsed
	}
	return netip.AddrPortFrom(at.Addr().Unmap().WithZone(""), at.Port())
}

// Offender is a member that sent many invalid packets or exceeded the rate limit.
type Offender struct {
	Node    fleet.NodeID
	Refused int // packets rejected in the current or previous ten-minute window
}

// A healthy member of this release sends no packets that are rejected. Source addresses are
// easy to spoof, so a member is reported only after many rejections.
const (
	offenderWindow    = 10 * time.Minute
	offenderThreshold = 100
	maxOffenders      = 8
)

// offenders counts rejected packets per member. Unknown sources are not tracked.
type offenders struct {
	mu         sync.Mutex // guards the fields below
	since      time.Time
	last, this map[fleet.NodeID]int
}

func (l *offenders) note(node fleet.NodeID, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.rotateLocked(now)
	if l.this == nil {
		l.this = make(map[fleet.NodeID]int)
	}
	l.this[node]++
}

func (l *offenders) rotateLocked(now time.Time) {
	switch age := now.Sub(l.since); {
	case age >= 2*offenderWindow:
		l.last, l.this = nil, nil
		l.since = now
	case age >= offenderWindow:
		l.last, l.this = l.this, nil
		l.since = now
	}
}

// worst returns the members that reached offenderThreshold, with the most rejections first.
func (l *offenders) worst(now time.Time) []Offender {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.rotateLocked(now)

	var out []Offender
	for _, counts := range []map[fleet.NodeID]int{l.this, l.last} {
		for node, n := range counts {
			if n >= offenderThreshold && !slices.ContainsFunc(out, func(o Offender) bool { return o.Node == node }) {
				out = append(out, Offender{node, n})
			}
		}
	}

	slices.SortFunc(out, func(a, b Offender) int {
		return cmp.Or(cmp.Compare(b.Refused, a.Refused), cmp.Compare(a.Node, b.Node))
	})
	return out[:min(maxOffenders, len(out))]
}

// Offenders returns the members that recently had many packets rejected.
func (r *Ring) Offenders() []Offender { return r.port.offenders.worst(time.Now()) }
