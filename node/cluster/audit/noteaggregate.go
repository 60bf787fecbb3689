package audit

// A note is an audit record that one voter queues for the Raft log. A flood of requests must not fill
// the log, so similar notes over the rate limit are merged into an aggregate: one note with a count.

import (
	"cmp"
	"maps"
	"net"
	"slices"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
)

// A countKey identifies the activities that share one aggregate.
type countKey struct {
	action, outcome, target string
	claimed                 string // the client address that the request claims
	operator                fleet.OperatorName
}

// aggregate counts a note that is over the rate limit. The caller holds n.mu.
func (n *Notes) aggregate(key countKey, note entry.Note) {
	// The trail should show what was read, so successes get one aggregate per target and client.
	// Denials do not, because a client can make up any number of targets.
	succeeded := key.outcome == fleet.OutcomeSuccess
	if succeeded && len(n.counted) < maxCounted {
		key.target = note.Target
		key.claimed = note.Detail[fleet.DetailClaimedAddress]
	}

	count := max(1, note.Count) // a single activity leaves Count at 0
	total := n.counted[key]
	if total == nil {
		if len(n.counted) >= maxAggregates {
			n.lost += count
			return
		}
		total = &note
		total.Count = 0 // the first note is counted below, like the later ones
		n.counted[key] = total
	}
	total.Count += count
	mergeNote(total, &note)

	// Start a new line when this one is full, so that further hosts are still recorded.
	if succeeded && len(total.Hosts) >= entry.MaxLineHosts {
		delete(n.counted, key)
		n.enqueue(*total)
	}
}

// mergeNote widens the target, addresses and hosts of total to cover note.
func mergeNote(total, note *entry.Note) {
	claimed := commonIP(total.Detail[fleet.DetailClaimedAddress], note.Detail[fleet.DetailClaimedAddress])
	if total.Target != note.Target {
		total.Target = "(several)"
		total.Detail = nil
	}
	total.SetDetail(fleet.DetailClaimedAddress, claimed)
	if total.Address != note.Address {
		total.Address = commonIP(total.Address, note.Address)
	}

	for _, h := range note.Hosts {
		if len(total.Hosts) < entry.MaxLineHosts && !slices.Contains(total.Hosts, h) {
			total.Hosts = append(total.Hosts, h)
		}
	}
}

// commonIP returns the IP address that two addresses share, without a port, or else "(several)".
func commonIP(a, b string) string {
	host := func(address string) string {
		if ip, _, err := net.SplitHostPort(address); err == nil {
			return ip
		}
		return address
	}
	if host(a) != host(b) {
		return "(several)"
	}
	return host(a)
}

// enqueueAggregated queues the aggregated notes for commit, plus a note that reports how many activities
// were dropped.
func (n *Notes) enqueueAggregated() {
	n.mu.Lock()
	defer n.mu.Unlock()

	byTime := func(a, b *entry.Note) int { return cmp.Compare(a.At, b.At) }
	for _, note := range slices.SortedFunc(maps.Values(n.counted), byTime) {
		n.enqueue(*note)
	}
	clear(n.counted)

	// If the queue is full, the report would be dropped too, so keep the count for the next call.
	if n.lost == 0 || n.size > maxWaiting {
		return
	}
	report := fleet.Activity{Kind: fleet.AuditEvent, Action: fleet.ActionLoseAudit, Outcome: fleet.OutcomeFailed, Count: n.lost}
	n.lost = 0
	n.enqueue(entry.Note{At: n.host.Stamp().UnixNano(), Activity: report})
}
