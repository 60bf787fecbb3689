package recordings

// This file sends a host's queued session summaries (spool.go) to the voters. A summary is sent at
// each stage of its session: while it is open, and after it ends. An emergency session must work
// while no voter is reachable, so its recording is queued and sent here too.

import (
	"cmp"
	"context"
	"errors"
	"io"
	"os"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/protocol/sessioncast"
)

// Run reports to the voters until ctx is done.
func (s *Spool) Run(ctx context.Context) {
	for sleep.For(ctx, reportDelay) {
		if !s.flushAll(ctx) {
			sleep.For(ctx, reportRetry)
			continue
		}
		select {
		case <-ctx.Done():
		case <-s.wake:
		}
	}
}

// flushAll flushes the entries, highest priority first, and reports whether all succeeded.
//
// It gives up on a priority after maxFailures. Entries of equal priority stay in random map order,
// so that a few that the voters always reject cannot block the rest in every round.
func (s *Spool) flushAll(ctx context.Context) bool {
	entries := s.snapshot()
	slices.SortStableFunc(entries, func(a, b spooled) int { return b.priority() - a.priority() })

	failures := map[int]int{} // by priority
	for _, e := range entries {
		if failures[e.priority()] >= maxFailures {
			continue
		}
		if !s.Flush(ctx, e.Report.Summary.CommandId) {
			failures[e.priority()]++
		}
	}
	return len(failures) == 0
}

// Flush makes one attempt to send a session's undelivered data to the voters, and reports
// whether it succeeded. Run retries after a failure.
func (s *Spool) Flush(ctx context.Context, id fleet.CommandID) bool {
	if !s.beginFlush(ctx, id) {
		return false
	}
	defer s.endFlush(id)

	s.mu.Lock()
	e, ok := s.entries[id]
	s.mu.Unlock()
	if !ok {
		return true
	}

	err := s.deliver(ctx, &e)
	if err != nil {
		s.log.Debug("cannot report a session yet", "session", id, "err", err)
	}
	s.recordDelivery(id, &e, err)
	return err == nil
}

// beginFlush waits until no other Flush sends the session, because two voters would both audit its
// commands. It returns false if ctx ends first.
func (s *Spool) beginFlush(ctx context.Context, id fleet.CommandID) bool {
	for {
		s.mu.Lock()
		other, busy := s.flushing[id]
		if !busy {
			s.flushing[id] = make(chan struct{})
		}
		s.mu.Unlock()
		if !busy {
			return true
		}

		select {
		case <-other:
		case <-ctx.Done():
			return false
		}
	}
}

func (s *Spool) endFlush(id fleet.CommandID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	close(s.flushing[id])
	delete(s.flushing, id)
}

// recordDelivery updates or removes a session's entry after an attempt to deliver it. attempt is the
// copy of the entry in which deliver noted its progress, and err is the result of deliver.
func (s *Spool) recordDelivery(id fleet.CommandID, attempt *spooled, err error) {
	s.disk.Lock()
	defer s.disk.Unlock()

	// No lock was held during the delivery, so the entry may have been updated or removed.
	current, ok := s.entries[id]
	if !ok {
		return
	}

	if current.Commands.dropDelivered(attempt.sentCommand) {
		current.unsaved = true
	}

	summary := &attempt.Report.Summary
	began := time.Unix(0, summary.Began.Nanos())
	done := err == nil && attempt.sent == stageEnded
	switch {
	case current.Reported != 0:
		// This emergency session was delivered earlier, and is kept only for its warning.
		if !current.needsWarning(s.now()) {
			s.removeLocked(id)
		}
	case done && summary.Emergency:
		// The entry stays for Warnings.
		s.removeRecording(id)
		current.Reported = s.now().Unix()
		s.saveLocked(current)
	case done:
		s.removeLocked(id)
	case !summary.Emergency && s.now().Sub(began) > retention[shortTerm]:
		s.log.Warn("session summary expired before a voter accepted it", "session", id, "err", err)
		s.removeLocked(id)
	default:
		// Keep the progress for the next attempt, and retry a write that failed.
		current.sent = attempt.sent
		current.offset = attempt.offset
		s.setLocked(current)
		if current.unsaved {
			s.saveLocked(current)
		}
	}
}

// deliver sends the summary and the recording, and notes its progress in e. The summary of
// an ended session goes last, because it starts the upload of the recording to S3. It is
// sent even if the recording is refused.
func (s *Spool) deliver(ctx context.Context, e *spooled) error {
	if e.Reported != 0 {
		return nil
	}

	if stage(&e.Report.Summary) == stageEnded {
		recordingErr := s.deliverRecording(ctx, e)
		summaryErr := s.deliverSummary(ctx, e)
		return cmp.Or(recordingErr, summaryErr)
	}
	if err := s.deliverSummary(ctx, e); err != nil {
		return err
	}
	return s.deliverRecording(ctx, e)
}

// deliverSummary sends the summary with the waiting commands, unless the voters already have both.
func (s *Spool) deliverSummary(ctx context.Context, e *spooled) error {
	report := e.Report
	report.Commands = e.Commands.Waiting
	report.OmittedCommands = e.Commands.Omitted
	if e.sent >= stage(&report.Summary) && len(report.Commands) == 0 {
		return nil
	}
	if err := s.send(ctx, &report); err != nil {
		return err
	}

	e.sentCommand = e.Commands.Started
	e.sent = stage(&report.Summary)
	return nil
}

// deliverRecording sends the chunks after e.offset, each in a copy of the session's report, and
// advances e.offset. Only emergency sessions have a recording here, so a missing file is normal.
func (s *Spool) deliverRecording(ctx context.Context, e *spooled) error {
	f, err := os.Open(s.path(e.Report.Summary.CommandId))
	if err != nil {
		return ignoreMissing(err)
	}
	defer f.Close() //nolint:errcheck // read only

	rest := io.NewSectionReader(f, e.offset, maxSpoolBytes)
	for {
		piece := e.Report
		piece.Summary.Events = "" // voters do not index the summary that accompanies a chunk
		piece.N, piece.Sealed, err = sessioncast.ReadFrame(rest)
		if errors.As(err, new(*os.PathError)) {
			return err // a disk error
		}
		if err != nil {
			return nil //nolint:nilerr // EOF, possibly after a partial chunk
		}

		if err := s.send(ctx, &piece); err != nil {
			return err
		}
		e.offset += sessioncast.FrameHead + int64(len(piece.Sealed))
	}
}
