package review

// A host ends a session when a voter tells it that the access has ended. While the host is cut off from
// the voters, the session stays open, and its user may still reach the host. This file finds such sessions
// in the audit trail, because the rows of a review show only what was permitted.

import (
	"cmp"
	"slices"
	"time"

	"fleet/node/fleet"
)

const (
	sessionEndsWithin = int64(time.Minute) // after its access, on a host that reaches the voters
	longestSession    = int64(24 * time.Hour)
)

// A pastSession lasts until the voters learned of its end, which can be later than the end itself.
type pastSession struct {
	period
	id       string
	operator string // or lease
	account  string
	host     fleet.NodeID
}

// sessionHistory has the sessions that are open in the period of a review, by their IDs.
type sessionHistory map[string]*pastSession

// addSessionStart assumes that the session lasts as long as it can, until addSessionEnd knows better.
func (h *History) addSessionStart(r *fleet.AuditRecord, at int64) {
	life := period{at, at + longestSession}
	if len(r.Hosts) != 1 || !life.overlaps(h.period) {
		return
	}
	if _, isReviewed := h.labelChanges[r.Hosts[0].ID]; !isReviewed {
		return
	}

	account := cmp.Or(r.Detail["Account"], r.Detail["RunAs"], "root")
	h.sessions[r.Target] = &pastSession{life, r.Target, string(r.Operator), account, r.Hosts[0].ID}
}

func (h *History) addSessionEnd(r *fleet.AuditRecord, at int64) {
	s := h.sessions[r.Target]
	if s == nil {
		return
	}
	s.to = min(s.to, at)
	if s.to-s.from <= sessionEndsWithin {
		delete(h.sessions, s.id) // too short to have outlasted anything
	}
}

// byHost returns the sessions as an account, or as any if it is empty, in the order of their starts.
func (all sessionHistory) byHost(account string) map[fleet.NodeID][]*pastSession {
	hosts := map[fleet.NodeID][]*pastSession{}
	for _, s := range all {
		if account == "" || account == s.account {
			hosts[s.host] = append(hosts[s.host], s)
		}
	}
	for _, sessions := range hosts {
		slices.SortFunc(sessions, func(a, b *pastSession) int { return cmp.Or(cmp.Compare(a.from, b.from), cmp.Compare(a.id, b.id)) })
	}
	return hosts
}

// checkSession adds a gap if a session was still open in the period, after its access had ended. rows are
// those of its host.
func (h *History) checkSession(s *pastSession, host string, rows []fleet.HostAccess) {
	accessEnded := h.endOfAccess(s, rows)
	if accessEnded < h.period.to && s.to > accessEnded+sessionEndsWithin {
		h.addGap("session %.8s of %s as %s on %s may have outlasted its access, because the host did not report its end; see: fleet session show %.8s",
			s.id, s.operator, s.account, host, s.id)
	}
}

// endOfAccess returns until when, within the period, the operator of a session had access without a break.
func (h *History) endOfAccess(s *pastSession, rows []fleet.HostAccess) int64 {
	var held []period
	for i := range rows {
		row := &rows[i]
		if cmp.Or(string(row.Lease), row.Who) == s.operator {
			held = append(held, period{row.From.Nanos(), cmp.Or(row.Until.Nanos(), never)})
		}
	}
	slices.SortFunc(held, func(a, b period) int { return cmp.Compare(a.from, b.from) })

	until := max(s.from, h.period.from)
	for _, p := range held {
		if p.from <= until+int64(time.Second) { // the times of rows are rounded
			until = max(until, p.to)
		}
	}
	return until
}
