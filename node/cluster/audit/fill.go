package audit

import (
	"context"
	"fmt"
	"time"

	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/raftfsm"
	"fleet/raftfsm/state"
)

// askAgain is the pause before voters are asked again for lines that none of them had.
const askAgain = time.Hour

// maxLacking ends a pass after so many segments in a row that no voter has.
const maxLacking = 16

// fill copies missing lines from other voters, newest first, so that each segment is checked
// against the one after it. It reports whether it should wait for the next regular pass.
func (k *Keeper) fill(ctx context.Context) (done bool) {
	head := k.host.Store().Audit()
	if head.Seq == 0 {
		return true
	}
	newest, _ := place(head.Seq)
	oldest, _ := place(k.Start())
	segments := k.Segments()
	copied, lacking, done := 0, 0, true
	for n := newest + 1; n > oldest && ctx.Err() == nil; n-- {
		f := k.file(n - 1)
		if f.sealed || n-1 != newest && time.Since(k.checked[n-1]) < askAgain {
			continue
		}
		if n-1 == newest && !k.checked[newest].IsZero() && f.size > 0 && k.Err() == nil && k.has(head.Seq) {
			continue // damage to the open file stays for "fleet audit verify" to find
		}
		taken, whole, answered := k.fillSegment(ctx, n-1, head)
		copied += taken
		if !whole && answered || whole && n-1 == newest {
			k.checked[n-1] = time.Now()
		}
		done = done && (whole || answered)
		if lacking++; k.file(n-1).size > 0 {
			lacking = 0
		}
		if began := k.began(n - 1); taken > 0 && (began < k.cutoff() || k.Used() > k.room()) && (len(segments) == 0 || n-1 <= segments[0]) {
			if err := k.deleteBefore(n - 1); err != nil {
				k.log.Warn("cannot record where the audit trail starts", "err", err)
			}
			break
		}
		if lacking >= maxLacking && (len(segments) == 0 || n-1 < segments[0]) {
			break
		}
	}
	if copied > 0 {
		k.Notes.Add(fleet.Activity{
			Kind: fleet.AuditEvent, Action: fleet.ActionCopyAudit, Outcome: fleet.OutcomeSuccess,
			Hosts: raftfsm.AuditHosts(k.host.Store().View, k.host.ID()), Detail: map[string]string{"Lines": fmt.Sprint(copied)},
		})
	}
	return done
}

// has reports whether this voter has a line.
func (s *Store) has(seq uint64) bool {
	k, at := place(seq)
	return s.fromMemory(k, at, at) != nil || s.segment(k)[at] != nil
}

// fillSegment asks the voters for a segment until it is whole.
func (k *Keeper) fillSegment(ctx context.Context, n uint64, head state.Audit) (taken int, whole, answered bool) {
	last, want, known := SegmentLines-1, fleet.Digest{}, false
	if newest, at := place(head.Seq); n == newest {
		last, want, known = at, head.Hash, true
	} else {
		want, known = PrevOf(k.segment(n + 1)[0])
	}
	merge := func(theirs *segment) error {
		k.disk.Lock()
		defer k.disk.Unlock()
		lines, _ := k.load(n)
		added := lines.merge(theirs, last, want, known)
		taken, whole = taken+added, lines.whole(last+1) && (!known || fleet.Sum(lines[last]) == want)
		if added == 0 && (!whole || last < SegmentLines-1 && k.file(n).size > 0) {
			return nil
		}
		k.mu.Lock()
		if r := k.recent[n]; r != nil {
			r.next = 0 // the file may now end with lines that are still to be flushed
		}
		k.mu.Unlock()
		return k.save(n, lines)
	}
	err := merge(new(segment))
	answered = true
	for _, voter := range k.host.OtherVoters() {
		if whole || err != nil {
			break
		}
		resp, callErr := rpc.Call[rpc.AuditLinesRequest, rpc.AuditLinesResponse](ctx, k.host.QuorumRPC(), rpc.QuorumHost(voter),
			rpc.MethodAuditLines, &rpc.AuditLinesRequest{Segment: n})
		if callErr != nil {
			answered = false
			continue
		}
		err = merge(parseSegment(n, resp.Lines))
	}
	if err != nil {
		k.mu.Lock()
		k.err = err
		k.mu.Unlock()
		return 0, false, false
	}
	return taken, whole, answered
}
