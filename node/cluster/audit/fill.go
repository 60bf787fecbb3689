package audit

// A voter derives its audit lines from the Raft log, so it misses some when it catches up from a
// snapshot. This file copies them from other voters, one segment (a file's worth of lines) at a time.
//
// Those voters are not trusted. The replicated state has the hash of the newest line, and each line
// has the hash of the one before it, so copies can be verified only from the newest line backwards.
//
// Lines are numbered from 1 across the whole trail. Segments, and positions within a segment, are
// numbered from 0. Voters delete old lines, so only those from Store.Start on can count as missing.

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/node/protocol/auditformat"
	"fleet/raftfsm"
	"fleet/raftfsm/state"
)

// refetchInterval is the delay before retrying lines that no voter had.
const refetchInterval = time.Hour

// fillPass is the state of one pass over the segments.
type fillPass struct {
	head        state.Audit    // the number and hash of the trail's last line
	voters      []fleet.NodeID // voters that have not failed in this pass
	unreachable []fleet.NodeID
	missed      []fleet.NodeID // unreachable voters that may have lines that are still missing
	copied      int            // lines
	start       uint64         // the earliest line that an answering voter keeps; 0 until one answers
}

// markUnreachable excludes a voter from the rest of the pass.
func (p *fillPass) markUnreachable(voter fleet.NodeID) {
	p.voters = slices.DeleteFunc(p.voters, func(id fleet.NodeID) bool { return id == voter })
	p.unreachable = append(p.unreachable, voter)
}

// recordStart takes into account the earliest line that another voter keeps.
func (p *fillPass) recordStart(start uint64) {
	start = max(start, 1) // the trail has no line 0
	if p.start == 0 || start < p.start {
		p.start = start
	}
}

// fill copies missing lines from other voters, newest first, so that each segment is checked
// against the one after it. It returns the unreachable voters that may have more.
func (m *Maintainer) fill(ctx context.Context) (missed []fleet.NodeID) {
	pass := &fillPass{head: m.host.Store().Audit(), voters: slices.Clone(m.host.OtherVoters())}
	if pass.head.Seq == 0 {
		return nil
	}

	newest, _ := locate(pass.head.Seq)
	oldest, _ := locate(m.Start())
	heldBefore := m.Segments() // oldest first
	for next := newest + 1; next > oldest && ctx.Err() == nil; next-- {
		n := next - 1 // n is unsigned, so it cannot itself count down past segment 0
		if !m.shouldFill(n, pass.head.Seq) {
			continue
		}

		copiedBefore := pass.copied
		whole, err := m.fillSegment(ctx, pass, n)
		if err != nil {
			m.setErr(err)
			return nil // after a disk error, copies from other voters could not be stored either
		}
		grew := pass.copied > copiedBefore
		if grew {
			// The new lines may have the hash that verifies segment n-1, so retry that one at once.
			delete(m.lacking, n-1)
		}
		if !whole {
			m.noteIncomplete(pass, n)
		} else if n == newest {
			m.verified = true // later passes need not compare it with the head's hash again
		}

		// If this copy extended the trail back to the retention limit, make the trail start here.
		// Older segments would be copied only for trim to delete them.
		isOldest := len(heldBefore) == 0 || n <= heldBefore[0]
		if grew && isOldest && m.atRetentionLimit(n) {
			m.advanceStart(FirstLine(n))
			break
		}
	}

	m.finishFill(ctx, pass)
	return pass.missed
}

// noteIncomplete records why segment n still lacks lines, which decides when it is tried again.
func (m *Maintainer) noteIncomplete(pass *fillPass, n uint64) {
	if len(pass.unreachable) > 0 {
		pass.missed = pass.unreachable
		return
	}
	m.lacking[n] = time.Now() // no voter has the lines, so wait for refetchInterval
}

// shouldFill reports whether to try to complete segment n now. head is the trail's last line.
func (m *Maintainer) shouldFill(n, head uint64) bool {
	newest, last := locate(head)
	own := m.file(n)
	if own.compressed {
		return false // only complete segments are compressed
	}
	if time.Since(m.lacking[n]) < refetchInterval {
		return false // all voters were asked recently, and none had the missing lines
	}

	hasFile := own.size > 0
	switch {
	case n < newest && !hasFile:
		// A copy cannot be verified without the next segment.
		return m.file(n+1).size > 0
	case n == newest && hasFile && m.verified:
		// An earlier pass verified the newest segment, so only missing lines matter here. Repairing
		// damaged lines is left to the watch method.
		return !m.hasLinesUpTo(n, last)
	}
	return true
}

// atRetentionLimit reports whether the segments before n are too old or would not fit.
func (m *Maintainer) atRetentionLimit(n uint64) bool {
	return m.expired(n) || m.Used() > m.diskAllowance()
}

// advanceStart is like StartAt, but only logs a failure.
func (m *Maintainer) advanceStart(seq uint64) {
	if err := m.StartAt(seq); err != nil {
		m.log.Warn("cannot record where the audit trail starts", "err", err)
	}
}

// finishFill records the results of a pass.
func (m *Maintainer) finishFill(ctx context.Context, pass *fillPass) {
	// pass.start is the oldest line that any other voter keeps. If this voter's lines begin there too,
	// no voter has earlier ones, so move the start forward and stop looking for them.
	allAnswered := len(pass.unreachable) == 0
	if allAnswered && pass.start > m.Start() && pass.start == m.firstHeld(ctx) {
		m.advanceStart(pass.start)
	}

	if m.Err() != nil {
		m.Sync() // clears the error of an earlier pass
	}
	if pass.copied == 0 {
		return
	}

	if _, unrepaired := m.damage(); unrepaired > 0 {
		m.checkSoon() // the new lines may make a repair possible
	}
	m.Notes.Add(fleet.Activity{
		Kind:    fleet.AuditEvent,
		Action:  fleet.ActionCopyAudit,
		Outcome: fleet.OutcomeSuccess,
		Hosts:   raftfsm.AuditHosts(m.host.Store().View, m.host.ID()),
		Detail:  map[string]string{"Lines": fmt.Sprint(pass.copied)},
	})
}

// firstHeld returns the first line that this voter has, or 0.
func (s *Store) firstHeld(ctx context.Context) (first uint64) {
	// Stop at the first line. Any other error leaves first at 0.
	_ = s.Read(ctx, 1, math.MaxInt64, func(seq uint64, _ []byte) error {
		first = seq
		return errStopRead
	})
	return first
}

// hasLinesUpTo reports whether this voter has the retained lines of segment k, up to position last.
func (s *Store) hasLinesUpTo(k uint64, last int) bool {
	first := min(s.firstKept(k), last)
	if s.fromMemory(k, first, last) != nil {
		return true
	}
	lines := s.segment(k)[first : last+1]
	return !slices.ContainsFunc(lines, func(line []byte) bool { return line == nil })
}

// segmentEnd returns the position of the last line of segment n, and the hash that it must have.
// The hash comes from head for the newest segment, and otherwise from the first line of the next
// segment. If this voter lacks that line, the hash is zero.
func (s *Store) segmentEnd(n uint64, head state.Audit) (last int, hash fleet.Digest) {
	if newest, at := locate(head.Seq); n == newest {
		return at, head.Hash
	}
	following := s.segment(n + 1)
	hash, _ = auditformat.PrevOf(following[0])
	return auditformat.SegmentLines - 1, hash
}

// fillSegment fetches a segment from one voter after another until it is complete. It updates pass
// with the lines copied, the voters that failed, and the oldest line that the others keep.
func (m *Maintainer) fillSegment(ctx context.Context, pass *fillPass, n uint64) (whole bool, err error) {
	last, want := m.segmentEnd(n, pass.head)

	// Merging an empty copy shows whether this voter's own lines are enough.
	_, whole, err = m.merge(n, new(segment), last, want)
	if err != nil {
		return false, err
	}
	if whole {
		return true, nil
	}

	for _, voter := range slices.Clone(pass.voters) { // markUnreachable modifies pass.voters
		req := &rpc.AuditLinesRequest{Segment: n}
		resp, err := rpc.MethodAuditLines.Call(ctx, m.host.QuorumRPC(), rpc.QuorumHost(voter), req)
		if err != nil {
			pass.markUnreachable(voter)
			continue
		}
		pass.recordStart(resp.Start)

		taken, completed, err := m.merge(n, parseSegment(n, resp.Lines), last, want)
		pass.copied += taken
		if err != nil {
			return false, err
		}
		if completed {
			return true, nil
		}
	}
	return false, nil
}

// merge adds the verifiable lines of another copy to a segment. want is the hash of the line at
// position last, or zero if unknown. It returns the number of lines added, and whether the segment
// now has every retained line up to last.
func (s *Store) merge(k uint64, theirs *segment, last int, want fleet.Digest) (taken int, whole bool, err error) {
	s.disk.Lock()
	defer s.disk.Unlock()

	lines, err := s.load(k)
	if err != nil {
		return 0, false, err
	}

	hashKnown := !want.IsZero()
	taken = lines.merge(theirs, last, want, hashKnown)

	first := min(s.firstKept(k), last)
	endMatches := !hashKnown || fleet.Sum(lines[last]) == want
	whole = endMatches && lines.chained(first, last+1)

	mustSave := taken > 0 || (whole && s.needsNewFile(k, lines, last))
	if !mustSave {
		return 0, whole, nil
	}
	s.stopAppending(k)
	return taken, whole, s.save(k, lines)
}

// needsNewFile reports whether to save a whole segment although it gained no lines. There are two
// reasons: every position in it is filled, so that it can be compressed, or it has no file yet.
func (s *Store) needsNewFile(k uint64, lines *segment, last int) bool {
	isFull := last >= auditformat.SegmentLines-1 && lines[0] != nil
	return isFull || s.file(k).size == 0
}

// stopAppending keeps the next flush from appending to the file of segment k. Call it before a
// save, because the saved file may already end with the lines that are waiting to be flushed.
func (s *Store) stopAppending(k uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if r := s.recent[k]; r != nil {
		r.fileEnd = unknownFileEnd
	}
}

// firstKept returns the position of the first line of a segment that this voter means to keep.
func (s *Store) firstKept(k uint64) int { return int(max(s.Start(), FirstLine(k)) - FirstLine(k)) }
