package auditapi

// This file turns a range of numbered audit lines into batches of the events that a client asked for.
// Lines that this voter lacks are reported as a gap, so that the client can read them from another
// voter.

import (
	"context"
	"slices"
	"time"

	"fleet/node/api/client"
	"fleet/node/feature/events"
	"fleet/node/fleet"
)

// scanOrder is the direction in which a stream moves through the audit trail.
type scanOrder int

const (
	oldestFirst scanOrder = iota
	newestFirst
)

// scan sends the events of some lines of one segment, and moves past them.
func (s *eventStream) scan(ctx context.Context, first, last uint64, order scanOrder) error {
	// Lines that this voter does not have stay nil.
	lines := make([][]byte, last+1-first)
	err := s.trail.ReadConfirmed(ctx, first, last, s.call.Scope.Store.Audit(), func(seq uint64, line []byte) error {
		lines[seq-first] = line
		return nil
	})
	if err != nil {
		return err
	}
	if order == newestFirst {
		slices.Reverse(lines)
	}

	for len(lines) > 0 {
		batch, taken := s.nextBatch(lines)
		lines = lines[taken:]

		// Send the position before a gap, so that the client can resume from it on another voter.
		if batch.Missing > 0 {
			if err := s.sendPosition(); err != nil {
				return err
			}
		}

		if order == newestFirst {
			s.next -= uint64(taken)
		} else {
			s.next += uint64(taken)
		}
		if batch.Missing > 0 || len(batch.Events) > 0 {
			if err := s.send(batch); err != nil {
				return err
			}
		}

		if time.Since(s.lastBeat) >= s.heartbeat { // the client or the filter is slow
			if err := s.keepCurrent(ctx); err != nil {
				return err
			}
		}
	}
	return nil
}

// nextBatch returns the batch for the first line, or for the gap that starts there, and the number
// of lines that it covers.
func (s *eventStream) nextBatch(lines [][]byte) (_ client.EventBatch, taken int) {
	missing := 0
	for missing < len(lines) && lines[missing] == nil {
		missing++
	}
	if missing > 0 {
		return client.EventBatch{Missing: uint64(missing)}, missing
	}

	matching, err := s.matching(lines[0])
	if err != nil {
		// The line is corrupt. Another voter may have an intact copy.
		return client.EventBatch{Missing: 1}, 1
	}
	return client.EventBatch{Events: matching}, 1
}

// matching returns the events of the next audit line that the caller asked for and may read.
func (s *eventStream) matching(line []byte) (matching []fleet.Event, _ error) {
	if at := s.trail.TimeOf(s.next, line); at != "" && !s.inPeriod(at) {
		return nil, nil
	}

	all, err := s.call.Scope.Events(line)
	if err != nil {
		return nil, err
	}

	for i := range all {
		e := &all[i]
		if s.concernsRequestedHost(e.Host, e.Record) && s.passesFilter(&e.Event) {
			matching = append(matching, e.Event)
		}
	}
	return matching, nil
}

// concernsRequestedHost reports whether an event passes the request's host filter, if there is one.
func (s *eventStream) concernsRequestedHost(host fleet.NodeID, record *fleet.AuditRecord) bool {
	if len(s.hosts) == 0 || s.hosts[host] {
		return true
	}
	if host != "" {
		return false
	}

	// The event is not about a single host, so any host of its audit line counts.
	return slices.ContainsFunc(record.Hosts, func(h fleet.AuditHost) bool { return s.hosts[h.ID] })
}

// inPeriod reports whether the time of an audit line is in the requested period. Such times sort as text.
func (s *eventStream) inPeriod(at string) bool {
	if at < s.since {
		return false
	}
	return s.until == "" || at < s.until
}

func (s *eventStream) passesFilter(e *fleet.Event) bool {
	if s.filter == nil {
		return e.DetailType != events.TypeAudit
	}
	return s.filter.Matches(e)
}
