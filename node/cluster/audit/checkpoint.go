package audit

import (
	"context"

	"fleet/node/fleet"
	"fleet/node/protocol/auditformat"
	"fleet/raftfsm/state"
)

// Gaps returns the lines of a range that this voter lacks.
func (s *Store) Gaps(ctx context.Context, r fleet.AuditRange) ([]fleet.AuditRange, error) {
	var gaps []fleet.AuditRange
	addGap := func(gap fleet.AuditRange) { gaps = append(gaps, gap) }
	skipLine := func(uint64, []byte) error { return nil }
	if err := s.walk(ctx, r, addGap, skipLine); err != nil {
		return nil, err
	}
	if len(gaps) > auditformat.MaxGaps {
		return nil, fleet.Errorf(fleet.TooLarge,
			"the audit trail has %d gaps in this period, and an export can declare %d", len(gaps), auditformat.MaxGaps).
			WithHint("export a shorter period")
	}
	return gaps, nil
}

// Checkpoint describes the lines of a range outside the gaps. It fails unless this voter has
// them all, and its chain is unbroken from the first of them to head, apart from missing lines.
func (s *Store) Checkpoint(ctx context.Context, id fleet.ID, head state.Audit, r fleet.AuditRange,
	gaps []fleet.AuditRange) (*auditformat.Checkpoint, error) {
	p := &auditformat.Checkpoint{Format: 1, FleetId: id, Seq: r, Gaps: gaps}
	spans := p.Spans()
	if spans == nil || r.Last > head.Seq {
		return nil, fleet.Errorf(fleet.NotFound, "the audit trail has no lines in this period")
	}

	builder := checkpointBuilder{point: p, spans: spans, next: spans[0].First}
	var links linkCheck

	// Read past the range up to head, because only the hash of head is in the replicated state.
	err := s.Read(ctx, spans[0].First, head.Seq, func(seq uint64, line []byte) error {
		links.add(seq, line)
		if seq == head.Seq && links.hash != head.Hash {
			links.fail(seq)
		}
		if links.damaged != 0 {
			k, _ := locate(links.damaged)
			s.scheduleDamageCheck(k)
			return fleet.Errorf(fleet.Conflict, "the audit trail is damaged near Seq %d", links.damaged).
				WithHint("locate the damage with: fleet audit verify")
		}

		builder.add(seq, links.hash)
		return nil
	})
	if err != nil {
		return nil, err
	}
	return builder.finish()
}

// A checkpointBuilder fills in a checkpoint from ascending lines. Its Hashes are those of the last
// line of each span, which verify the chain before them. Its Marks are shortened hashes of lines,
// concatenated, which locate a change.
type checkpointBuilder struct {
	point *auditformat.Checkpoint
	spans []auditformat.Span // the runs of lines between the gaps that are not complete yet
	next  uint64             // the line that must come next
	marks []byte
}

// add records the hash of line b.next, and ignores any other line. A missing line therefore stops
// all progress, and finish reports it.
func (b *checkpointBuilder) add(seq uint64, hash fleet.Digest) {
	if len(b.spans) == 0 || seq != b.next {
		return
	}
	if at := b.point.Mark(seq); at >= 0 { // the line has a mark, at this offset
		for len(b.marks) < at { // dashes replace the marks of lines in gaps
			b.marks = append(b.marks, '-')
		}
		b.marks = append(b.marks, auditformat.MarkOf(hash)...)
	}

	b.next++
	if seq == b.spans[0].Last {
		b.point.Hashes = append(b.point.Hashes, hash.String())
		b.spans = b.spans[1:]
		if len(b.spans) > 0 {
			b.next = b.spans[0].First
		}
	}
}

func (b *checkpointBuilder) finish() (*auditformat.Checkpoint, error) {
	if len(b.spans) > 0 {
		return nil, fleet.Errorf(fleet.NotFound, "the audit trail lacks Seq %d", b.next)
	}
	b.point.Marks = string(b.marks)
	return b.point, nil
}
