package auditapi

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"fleet/node/api/apicall"
	"fleet/node/api/client"
	"fleet/node/api/respond"
	"fleet/node/cluster/audit"
	"fleet/node/fleet"
	"fleet/node/protocol/auditformat"
	"fleet/node/spec/notification"
)

// Events are not stored. They are derived from the lines of the audit trail, which are numbered
// from 1 and stored in segments of a fixed number of lines. A stream reads one segment at a time:
// backward to list past events, or forward to follow new ones.
//
// Every batch carries the number of the next line, at which the client can resume on any voter.
// Lines that this voter lacks are reported as missing, so that the client can ask another one.

// noPosition is not a line number. In a request, it means that the client is not resuming. A list
// arrives at it when it has moved back past line 1.
const noPosition = 0

// eventStream is one response to ListEvents.
type eventStream struct {
	call        *apicall.Call
	stateWriter apicall.StateReader
	trail       *audit.Store
	heartbeat   time.Duration

	filter       *notification.Filter // nil matches everything except audit records
	hosts        map[fleet.NodeID]bool
	since, until string // in the time format of audit lines; empty for no limit

	epoch    uint32    // a restore starts a new epoch, which reuses the numbers of lost lines
	next     uint64    // sequence number of the next audit line to read
	lastBeat time.Time // when the stream last confirmed that it is current
}

// ListEvents streams the visible events: past ones, or new ones as they are committed.
func (h *Handlers) ListEvents(ctx context.Context, c *apicall.Call, req *fleet.ListEventsRequest) error {
	s, err := h.newEventStream(c, req)
	if err != nil {
		return err
	}

	if err := s.refresh(ctx, c.Stale); err != nil {
		return err
	}
	if h.Trail == nil {
		return fleet.Errorf(fleet.Conflict, "this voter has no audit trail")
	}

	c.Writer.Header().Set("Content-Type", "application/x-ndjson")
	s.lastBeat = time.Now()
	s.epoch = s.call.Scope.Store.Trust().Epoch
	if req.Follow {
		err = s.follow(ctx, req)
	} else {
		err = s.list(ctx, req)
	}

	// Once the HTTP status has been sent, an error has to go into the stream.
	if err != nil && ctx.Err() == nil && c.Writer.Began() {
		if fleet.KindOf(err) == fleet.Other {
			h.Logger.Error("stream failed", "operation", c.Op.Name, "operator", c.Caller.Operator, "err", err)
		}
		c.NoteFailure(err)
		return s.send(client.EventBatch{Error: new(client.BodyOf(respond.Public(err)))})
	}
	return err
}

// newEventStream validates a request, and returns a stream that has not read the state yet.
func (h *Handlers) newEventStream(c *apicall.Call, req *fleet.ListEventsRequest) (*eventStream, error) {
	if req.Follow && req.Until != 0 {
		return nil, fleet.Errorf(fleet.Invalid, "Follow and Until are mutually exclusive")
	}

	s := &eventStream{
		call:        c,
		stateWriter: h.StateWriter,
		trail:       h.Trail,
		heartbeat:   h.Heartbeat,
		next:        req.Next,
		hosts:       map[fleet.NodeID]bool{},
		since:       lineTime(req.Since),
		until:       lineTime(req.Until),
	}
	if len(req.On) > 0 || req.Pattern != "" {
		filter, err := notification.NewFilter(&fleet.Notification{On: req.On, Pattern: req.Pattern})
		if err != nil {
			return nil, err
		}
		s.filter = filter
	}
	for _, id := range req.InstanceIds {
		if _, err := fleet.ParseNodeID(string(id)); err != nil {
			return nil, err
		}
		s.hosts[id] = true
	}
	return s, nil
}

func lineTime(t fleet.Instant) string {
	if t == 0 {
		return ""
	}
	return time.Unix(0, t.Nanos()).UTC().Format(fleet.AuditTimeLayout)
}

// refresh reads the state, and the caller's permissions in it.
func (s *eventStream) refresh(ctx context.Context, stale bool) error {
	ctx, cancel := context.WithTimeout(ctx, apicall.ReadTime)
	defer cancel()
	store, err := s.stateWriter.Read(ctx, stale)
	if err != nil {
		return err
	}
	s.call.Scope, err = s.call.ScopeIn(store.Snapshot())
	return err
}

// keepCurrent picks up new lines and changed permissions. At each heartbeat it also does a consistent
// read, so that a partitioned voter ends the stream, and sends the client its position.
func (s *eventStream) keepCurrent(ctx context.Context) error {
	if time.Since(s.lastBeat) < s.heartbeat {
		const stale = true // between heartbeats, the local state is enough
		return s.refresh(ctx, stale)
	}
	if err := s.refresh(ctx, s.call.Stale); err != nil {
		return err
	}
	s.lastBeat = time.Now()
	return s.sendPosition()
}

// firstLineSince returns the number of the first audit line that may have been written at or after since.
func (s *eventStream) firstLineSince(since fleet.Instant) uint64 {
	if since == 0 {
		return max(s.trail.Start(), 1)
	}
	return max(s.trail.Seek(time.Unix(0, since.Nanos())), 1)
}

// list sends past events, newest first.
func (s *eventStream) list(ctx context.Context, req *fleet.ListEventsRequest) error {
	if head := s.call.Scope.Store.Audit().Seq; s.next == noPosition || s.next > head {
		s.next = head
	}
	if req.Until != 0 {
		if err := s.skipLaterLines(ctx, req.Until); err != nil {
			return err
		}
	}
	if err := s.sendPosition(); err != nil {
		return err
	}

	oldest := s.firstLineSince(req.Since)
	for s.next >= oldest {
		first := max(oldest, audit.FirstLine(s.segment()))
		if err := s.scan(ctx, first, s.next, newestFirst); err != nil {
			return err
		}
		if err := s.keepCurrent(ctx); err != nil {
			return err
		}
	}
	return s.send(client.EventBatch{End: true})
}

// segment returns the number of the segment that has the next line.
func (s *eventStream) segment() uint64 {
	return (s.next - 1) / auditformat.SegmentLines
}

// skipLaterLines moves the position back to the first line written at or after until. If this voter
// has no such line, the position stays, because the lines that it lacks might be early enough.
func (s *eventStream) skipLaterLines(ctx context.Context, until fleet.Instant) error {
	found := errors.New("found") // stops the read
	err := s.trail.ReadConfirmed(ctx, s.firstLineSince(until), s.next, s.call.Scope.Store.Audit(), func(seq uint64, line []byte) error {
		if s.trail.TimeOf(seq, line) < s.until {
			return nil
		}
		s.next = seq
		return found
	})
	if errors.Is(err, found) {
		return nil
	}
	return err
}

// follow sends events as they are committed, until ctx is done.
func (s *eventStream) follow(ctx context.Context, req *fleet.ListEventsRequest) error {
	newest := s.call.Scope.Store.Audit().Seq
	pastEnd := !s.call.Stale && s.next > newest // a restore can shorten the trail
	switch {
	case s.next == noPosition && req.Since != 0:
		s.next = s.firstLineSince(req.Since)
	case s.next == noPosition || pastEnd:
		s.next = newest + 1
	}
	if err := s.sendPosition(); err != nil {
		return err
	}

	for {
		store := s.call.Scope.Store
		if head := store.Audit().Seq; s.next <= head {
			segmentEnd := audit.FirstLine(s.segment()+1) - 1
			if err := s.scan(ctx, s.next, min(head, segmentEnd), oldestFirst); err != nil {
				return err
			}
		} else {
			select {
			case <-ctx.Done():
				return context.Cause(ctx)
			case <-store.WatchAudit():
			case <-store.Abandoned(): // the store was replaced
			case <-time.After(s.heartbeat - time.Since(s.lastBeat)):
			}
		}
		if err := s.keepCurrent(ctx); err != nil {
			return err
		}
	}
}

// sendPosition sends a batch without events, which tells the client where it can resume.
func (s *eventStream) sendPosition() error { return s.send(client.EventBatch{}) }

// send writes a batch with the position at which the client can resume. At noPosition it marks
// the batch as the last, because resuming from there would restart the list.
func (s *eventStream) send(batch client.EventBatch) error {
	batch.Next = s.next
	batch.Epoch = s.epoch
	if s.next == noPosition {
		batch.End = true
	}

	text, err := json.Marshal(batch)
	if err != nil {
		return fmt.Errorf("encode events: %w", err)
	}
	return s.call.WriteEvent(append(text, '\n'))
}
