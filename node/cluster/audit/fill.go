package audit

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/raftfsm"
	"fleet/raftfsm/state"
)

// refetchInterval is the delay before retrying lines that no voter had.
const refetchInterval = time.Hour

// fillPass is the state of one pass over the segments.
type fillPass struct {
	head        state.Audit
	voters      []fleet.NodeID // voters that have not failed in this pass
	unreachable []fleet.NodeID
	copied      int
	start       uint64 // the earliest line that an answering voter keeps
}

// fill copies missing lines from other voters, newest first, so that each segment is checked
// against the one after it. It returns the unreachable voters that may have more.
func (k *Maintainer) fill(ctx context.Context) (missed []fleet.NodeID) {
	f := &fillPass{head: k.host.Store().Audit(), voters: slices.Clone(k.host.OtherVoters())}
	if f.head.Seq == 0 {
		return nil
	}
	newest, last := locate(f.head.Seq)
	oldest, _ := locate(k.Start())
	segments := k.Segments()
	for next := newest + 1; next > oldest && ctx.Err() == nil; next-- {
		n := next - 1
		switch own := k.file(n); {
		case own.compressed, time.Since(k.lacking[n]) < refetchInterval:
			continue
		case n < newest && own.size == 0 && k.file(next).size == 0:
			continue // a copy cannot be verified without the next segment
		case n == newest && k.verified && own.size > 0 && k.has(n, last):
			continue // k.watch repairs damage to the open file
		}
		before := f.copied
		whole, err := k.fillSegment(ctx, f, n)
		if err != nil {
			k.setErr(err)
			return nil // after a disk error, copies from other voters could not be stored either
		}
		if f.copied > before {
			delete(k.lacking, n-1) // the previous segment's last line may be verifiable now
		}
		switch {
		case whole:
			k.verified = k.verified || n == newest
		case len(f.unreachable) > 0:
			missed = f.unreachable
		default:
			k.lacking[n] = time.Now()
		}
		if f.copied > before && (len(segments) == 0 || n <= segments[0]) && (k.expired(n) || k.Used() > k.room()) {
			if err := k.StartAt(FirstLine(n)); err != nil {
				k.log.Warn("cannot record where the audit trail starts", "err", err)
			}
			break
		}
	}
	// Lines that every other voter has deleted do not count as missing.
	if len(f.unreachable) == 0 && f.start > k.Start() && f.start == k.firstHeld(ctx) {
		if err := k.StartAt(f.start); err != nil {
			k.log.Warn("cannot record where the audit trail starts", "err", err)
		}
	}
	if k.Err() != nil {
		k.Sync() // clears the error of an earlier pass
	}
	if f.copied > 0 {
		if _, unrepaired := k.damage(); unrepaired > 0 {
			k.checkSoon()
		}
		k.Notes.Add(fleet.Activity{
			Kind: fleet.AuditEvent, Action: fleet.ActionCopyAudit, Outcome: fleet.OutcomeSuccess,
			Hosts: raftfsm.AuditHosts(k.host.Store().View, k.host.ID()), Detail: map[string]string{"Lines": fmt.Sprint(f.copied)},
		})
	}
	return missed
}

// firstHeld returns the first line that this voter has, or 0.
func (s *Store) firstHeld(ctx context.Context) (first uint64) {
	_ = s.Read(ctx, 1, math.MaxInt64, func(seq uint64, _ []byte) error {
		first = seq
		return errStopRead
	})
	return first
}

// has reports whether this voter has the lines of a segment up to a position.
func (s *Store) has(k uint64, last int) bool {
	first := min(s.firstKept(k), last)
	return s.fromMemory(k, first, last) != nil || !slices.ContainsFunc(s.segment(k)[first:last+1], func(line []byte) bool { return line == nil })
}

// fillSegment fetches a segment from one voter after another until it is complete.
func (k *Maintainer) fillSegment(ctx context.Context, f *fillPass, n uint64) (whole bool, err error) {
	last, want := SegmentLines-1, f.head.Hash
	if newest, at := locate(f.head.Seq); n == newest {
		last = at
	} else {
		want, _ = PrevOf(k.segment(n + 1)[0])
	}
	_, whole, err = k.merge(n, new(segment), last, want)
	for _, voter := range slices.Clone(f.voters) {
		if whole || err != nil {
			break
		}
		resp, callErr := rpc.MethodAuditLines.Call(ctx, k.host.QuorumRPC(), rpc.QuorumHost(voter), &rpc.AuditLinesRequest{Segment: n})
		if callErr != nil {
			f.voters, f.unreachable = slices.DeleteFunc(f.voters, func(id fleet.NodeID) bool { return id == voter }), append(f.unreachable, voter)
			continue
		}
		f.start = min(cmp.Or(f.start, math.MaxUint64), max(resp.Start, 1))
		var taken int
		taken, whole, err = k.merge(n, parseSegment(n, resp.Lines), last, want)
		f.copied += taken
	}
	return whole, err
}

// merge adds the verifiable lines of another copy to a segment. want is the hash of the line at
// position last, or zero.
func (s *Store) merge(k uint64, theirs *segment, last int, want fleet.Digest) (taken int, whole bool, err error) {
	s.disk.Lock()
	defer s.disk.Unlock()
	lines, err := s.load(k)
	if err != nil {
		return 0, false, err
	}
	taken = lines.merge(theirs, last, want, !want.IsZero())
	whole = lines.chained(min(s.firstKept(k), last), last+1) && (want.IsZero() || fleet.Sum(lines[last]) == want)
	if taken == 0 && (!whole || (last < SegmentLines-1 || lines[0] == nil) && s.file(k).size > 0) {
		return 0, whole, nil
	}
	s.stopAppending(k)
	return taken, whole, s.save(k, lines)
}

// stopAppending must be called before a save, because the saved file may already end with
// lines that are waiting to be flushed.
func (s *Store) stopAppending(k uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if r := s.recent[k]; r != nil {
		r.next = 0
	}
}

// firstKept returns the position of the first line of a segment that this voter means to keep.
func (s *Store) firstKept(k uint64) int { return int(max(s.Start(), FirstLine(k)) - FirstLine(k)) }
