package api

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"fleet/node/api/client"
	"fleet/node/cluster/audit"
	"fleet/node/feature/events"
	"fleet/node/fleet"
	"fleet/node/spec/notification"
	"fleet/node/trust/ops"
	"fleet/raftfsm/entry"
)

var eventRoutes = []route{streamed(ops.ListEvents, listEvents)}

// eventStream is one response to ListEvents.
type eventStream struct {
	*call
	filter       *notification.Filter // nil matches everything except audit records
	hosts        map[fleet.NodeID]bool
	since, until string // in the time format of audit lines; empty for no limit

	epoch uint32    // of the line numbers
	next  uint64    // sequence number of the next audit line to read
	beat  time.Time // when the stream last confirmed that it is current
}

func listEvents(ctx context.Context, c *call, req *fleet.ListEventsRequest) (err error) {
	s := &eventStream{call: c, next: req.Next, hosts: map[fleet.NodeID]bool{}, since: lineTime(req.Since), until: lineTime(req.Until)}
	if req.Follow && req.Until != 0 {
		return fleet.Errorf(fleet.Invalid, "Follow and Until are mutually exclusive")
	}
	if len(req.On) > 0 || req.Pattern != "" {
		if s.filter, err = notification.NewFilter(&fleet.Notification{On: req.On, Pattern: req.Pattern}); err != nil {
			return err
		}
	}
	for _, id := range req.InstanceIds {
		if _, err := fleet.ParseNodeID(string(id)); err != nil {
			return err
		}
		s.hosts[id] = true
	}
	if err := s.refresh(ctx, c.stale); err != nil {
		return err
	}
	if c.cfg.Trail == nil || c.scope.store.Features() < entry.AuditLevel {
		return fleet.Errorf(fleet.Conflict, "not all voters support events yet").WithHint("upgrade them: fleet upgrade --help")
	}
	c.w.Header().Set("Content-Type", "application/x-ndjson")
	s.beat, s.epoch = time.Now(), s.scope.store.Trust().Epoch
	if req.Follow {
		err = s.follow(ctx, req)
	} else {
		err = s.list(ctx, req)
	}
	if err != nil && ctx.Err() == nil && c.w.began.Load() {
		if fleet.KindOf(err) == fleet.Other {
			c.cfg.Logger.Error("stream failed", "operation", c.op.Name, "operator", c.caller.operator, "err", err)
		}
		c.noteFailure(err)
		return s.send(client.EventBatch{Error: new(client.BodyOf(public(err)))})
	}
	return err
}

func lineTime(t fleet.Instant) string {
	if t == 0 {
		return ""
	}
	return time.Unix(0, t.Nanos()).UTC().Format(fleet.AuditTimeLayout)
}

// refresh reads the state, and the caller's permissions in it.
func (s *eventStream) refresh(ctx context.Context, stale bool) error {
	ctx, cancel := context.WithTimeout(ctx, readTime)
	defer cancel()
	store, err := s.cfg.Control.Read(ctx, stale)
	if err == nil {
		s.scope, err = s.scopeIn(store.Snapshot())
	}
	return err
}

// advance refreshes the scope. At each heartbeat it also does a consistent read, so that a
// partitioned voter ends the stream, and sends the client its position.
func (s *eventStream) advance(ctx context.Context) error {
	if time.Since(s.beat) < s.cfg.Heartbeat {
		return s.refresh(ctx, true)
	}
	if err := s.refresh(ctx, s.stale); err != nil {
		return err
	}
	s.beat = time.Now()
	return s.send(client.EventBatch{})
}

// oldest returns the number of the first audit line that may have been written at or after since.
func (s *eventStream) oldest(since fleet.Instant) uint64 {
	if since == 0 {
		return max(s.cfg.Trail.Start(), 1)
	}
	return max(s.cfg.Trail.Seek(time.Unix(0, since.Nanos())), 1)
}

// list sends past events, newest first.
func (s *eventStream) list(ctx context.Context, req *fleet.ListEventsRequest) error {
	if head := s.scope.store.Audit().Seq; s.next == 0 || s.next > head {
		s.next = head
	}
	if req.Until != 0 {
		// Skip later lines only if a line that this voter has proves that they are past Until.
		found := errors.New("found")
		if err := s.cfg.Trail.ReadConfirmed(ctx, s.oldest(req.Until), s.next, s.scope.store.Audit(), func(seq uint64, line []byte) error {
			if audit.TimeOf(line) < s.until {
				return nil
			}
			s.next = seq
			return found
		}); err != nil && !errors.Is(err, found) {
			return err
		}
	}
	if err := s.send(client.EventBatch{}); err != nil {
		return err
	}
	for oldest := s.oldest(req.Since); s.next >= oldest; {
		first := max(oldest, audit.FirstLine((s.next-1)/audit.SegmentLines))
		if err := s.scan(ctx, first, s.next, true); err != nil {
			return err
		}
		if err := s.advance(ctx); err != nil {
			return err
		}
	}
	return s.send(client.EventBatch{End: true})
}

// follow sends events as they are committed, until ctx is done.
func (s *eventStream) follow(ctx context.Context, req *fleet.ListEventsRequest) error {
	if s.next == 0 && req.Since != 0 {
		s.next = s.oldest(req.Since)
	} else if s.next == 0 || !s.stale && s.next > s.scope.store.Audit().Seq { // a restore can shorten the trail
		s.next = s.scope.store.Audit().Seq + 1
	}
	if err := s.send(client.EventBatch{}); err != nil {
		return err
	}
	for {
		store := s.scope.store
		if head := store.Audit().Seq; s.next <= head {
			if err := s.scan(ctx, s.next, min(head, audit.FirstLine((s.next-1)/audit.SegmentLines+1)-1), false); err != nil {
				return err
			}
		} else {
			select {
			case <-ctx.Done():
				return context.Cause(ctx)
			case <-store.WatchAudit():
			case <-store.Abandoned():
			case <-time.After(s.cfg.Heartbeat - time.Since(s.beat)):
			}
		}
		if err := s.advance(ctx); err != nil {
			return err
		}
	}
}

// scan sends the events of some lines of one segment, and moves past them.
func (s *eventStream) scan(ctx context.Context, first, last uint64, backward bool) error {
	lines := make([][]byte, last+1-first)
	if err := s.cfg.Trail.ReadConfirmed(ctx, first, last, s.scope.store.Audit(), func(seq uint64, line []byte) error {
		lines[seq-first] = line
		return nil
	}); err != nil {
		return err
	}
	if backward {
		slices.Reverse(lines)
	}
	for len(lines) > 0 {
		var batch client.EventBatch
		taken := 1
		if lines[0] == nil {
			for taken < len(lines) && lines[taken] == nil {
				taken++
			}
			batch.Missing = uint64(taken)
		} else if matching, err := s.matching(lines[0]); err != nil {
			batch.Missing = 1 // corrupt; another voter may have an intact copy
		} else {
			batch.Events = matching
		}
		if batch.Missing > 0 { // the client resumes from this position on another voter
			if err := s.send(client.EventBatch{}); err != nil {
				return err
			}
		}
		if lines = lines[taken:]; backward {
			s.next -= uint64(taken)
		} else {
			s.next += uint64(taken)
		}
		if batch.Missing > 0 || len(batch.Events) > 0 {
			if err := s.send(batch); err != nil {
				return err
			}
		}
		if time.Since(s.beat) >= s.cfg.Heartbeat { // the client or the filter is slow
			if err := s.advance(ctx); err != nil {
				return err
			}
		}
	}
	return nil
}

func (s *eventStream) matching(line []byte) (matching []fleet.Event, _ error) {
	if at := audit.TimeOf(line); at != "" && (at < s.since || s.until != "" && at >= s.until) {
		return nil, nil
	}
	all, err := s.scope.events(line)
	for i := range all {
		e := &all[i]
		concerned := len(s.hosts) == 0 || s.hosts[e.Host] ||
			e.Host == "" && slices.ContainsFunc(e.Record.Hosts, func(h fleet.AuditHost) bool { return s.hosts[h.ID] })
		if concerned && (s.filter == nil && e.DetailType != events.TypeAudit || s.filter != nil && s.filter.Matches(&e.Event)) {
			matching = append(matching, e.Event)
		}
	}
	return matching, err
}

// send writes a batch with the position at which the client can resume. At position 0 it marks
// the batch as the last, because resuming from 0 would restart the list.
func (s *eventStream) send(batch client.EventBatch) error {
	batch.Next, batch.Epoch, batch.End = s.next, s.epoch, batch.End || s.next == 0
	text, err := json.Marshal(batch)
	if err != nil {
		return fmt.Errorf("encode events: %w", err)
	}
	return (&watcher{call: s.call}).write(append(text, '\n'))
}
