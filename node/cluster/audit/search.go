package audit

// The lines of the audit trail are numbered from 1, and head is the newest. Each line contains the
// hash of the line before it, and the replicated state has the hash of the head. A search verifies
// this chain as it reads, and reports damaged and missing lines along with its matches.

import (
	"context"
	"errors"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/protocol/auditformat"
	"fleet/raftfsm/state"
)

// maxListedGaps limits the missing ranges that a search lists. All missing lines are counted.
const maxListedGaps = 10

var errStopRead = errors.New("stop reading")

// Between returns the lines of a period up to line head. Missing lines at either edge are
// included, because their time is unknown. First exceeds Last if there are none.
func (s *Store) Between(ctx context.Context, p fleet.AuditPeriod, head uint64) (fleet.AuditRange, error) {
	r := fleet.AuditRange{First: s.Start(), Last: head}
	if !p.Since.IsZero() {
		before, _, err := s.findLinesAround(ctx, p.Since, head)
		if err != nil {
			return fleet.AuditRange{}, err
		}
		r.First = max(r.First, before+1)
	}
	if !p.Until.IsZero() {
		_, after, err := s.findLinesAround(ctx, p.Until, head)
		if err != nil {
			return fleet.AuditRange{}, err
		}
		r.Last = after - 1
	}
	return r, nil
}

// findLinesAround returns the last line before a time, or 0, and the first line from then on, or head+1.
func (s *Store) findLinesAround(ctx context.Context, t time.Time, head uint64) (before, from uint64, err error) {
	want := t.UTC().Format(fleet.AuditTimeLayout) // this layout sorts chronologically as text
	from = head + 1
	err = s.Read(ctx, s.Seek(t), head, func(seq uint64, line []byte) error {
		switch at := s.TimeOf(seq, line); {
		case at >= want:
			from = seq
			return errStopRead
		case at != "":
			before = seq
		}
		return nil
	})
	if errors.Is(err, errStopRead) {
		err = nil
	}
	return before, from, err
}

// walk is like Read, but also reports the ranges that this voter lacks.
func (s *Store) walk(ctx context.Context, r fleet.AuditRange, missing func(fleet.AuditRange),
	each func(seq uint64, line []byte) error) error {
	next := r.First
	err := s.Read(ctx, r.First, r.Last, func(seq uint64, line []byte) error {
		if seq > next {
			missing(fleet.AuditRange{First: next, Last: seq - 1})
		}
		next = seq + 1
		return each(seq, line)
	})
	if err == nil && next <= r.Last {
		missing(fleet.AuditRange{First: next, Last: r.Last})
	}
	return err
}

// linkCheck finds the first break in the hash chain of ascending lines, of which some may be missing.
type linkCheck struct {
	seq     uint64       // sequence number of the last line
	hash    fleet.Digest // hash of the last line
	damaged uint64       // sequence number of the first damaged line, or 0
}

func (l *linkCheck) add(seq uint64, line []byte) {
	prevHash, readable := auditformat.PrevOf(line)
	followsLast := l.seq != 0 && l.seq == seq-1 // a link across a gap cannot be checked
	switch {
	case !readable:
		l.fail(seq)
	case followsLast && prevHash != l.hash:
		l.fail(l.seq) // it is the previous line that no longer matches its hash
	}
	l.seq, l.hash = seq, fleet.Sum(line)
}

func (l *linkCheck) fail(seq uint64) {
	if l.damaged == 0 {
		l.damaged = seq
	}
}

// Search calls each for the lines up to head that match a request, oldest first. It holds one
// segment in memory. hostIDs resolves a current host name to IDs.
//
// Lines pass through redact before they are matched, so that a search cannot confirm a guess of what it removes.
func (s *Store) Search(ctx context.Context, req *fleet.ListAuditRequest, head state.Audit, hostIDs func(name string) []fleet.NodeID,
	redact func(line []byte) []byte, each func(line []byte) error) (*fleet.ListAuditResult, error) {
	f, err := newFilter(req, hostIDs)
	if err != nil {
		return nil, err
	}
	r, err := s.Between(ctx, req.Period, head.Seq)
	if err != nil {
		return nil, err
	}

	// A limit selects the newest matches, but they are returned oldest first. So a first pass goes
	// backward to find where they start.
	result := new(fleet.ListAuditResult)
	if req.Limit > 0 {
		r.First, result.More, err = s.findLastMatches(ctx, r, f, redact, req.Limit)
		if err != nil {
			return nil, err
		}
	}

	// Report where the trail starts if the request may reach further back.
	start := s.Start()
	mayWantEarlier := start > 1 || !req.Period.Since.IsZero()
	if r.First == start && mayWantEarlier {
		k, _ := locate(start)
		result.Oldest = s.startTime(k)
	}

	addGap := func(gap fleet.AuditRange) {
		result.MissingLines += gap.Last + 1 - gap.First
		if len(result.Missing) < maxListedGaps {
			result.Missing = append(result.Missing, gap)
		}
	}
	var links linkCheck
	err = s.walk(ctx, r, addGap, func(seq uint64, line []byte) error {
		links.add(seq, line)
		if seq == head.Seq && links.hash != head.Hash {
			links.fail(seq)
		}

		line = redact(line)
		matches, err := f.match(line)
		if err != nil {
			links.fail(seq)
			return nil // a line that is not valid JSON does not end the search
		}
		if !matches {
			return nil
		}
		return each(line)
	})

	// Damage needs a repair even if the walk ended with an error.
	result.Damaged = links.damaged
	if links.damaged != 0 {
		k, _ := locate(links.damaged)
		s.scheduleDamageCheck(k)
	}
	return result, err
}

// findLastMatches returns where the last limit matches of a range start, and whether there are more.
func (s *Store) findLastMatches(ctx context.Context, r fleet.AuditRange, f *filter, redact func([]byte) []byte,
	limit int) (first uint64, more bool, err error) {
	for _, k := range slices.Backward(s.Segments()) {
		from := max(r.First, FirstLine(k))
		to := min(r.Last, FirstLine(k+1)-1)
		var found []uint64
		err := s.Read(ctx, from, to, func(seq uint64, line []byte) error {
			if ok, _ := f.match(redact(line)); ok { // Search reports damage
				found = append(found, seq)
			}
			return nil
		})
		if err != nil {
			return 0, false, err
		}

		if len(found) > limit {
			newestOmitted := found[len(found)-limit-1]
			return newestOmitted + 1, true, nil
		}
		limit -= len(found)
	}
	return r.First, false, nil
}
