package audit

// A checkpoint is the summary of an export that the voters sign, so that the export can be verified
// offline. Each audit line contains the hash of the line before it. The hash of one line therefore
// proves all earlier ones, but only back to the nearest gap, where lines are missing.
//
// A run of lines without a gap is a span, and the checkpoint has the hash of each span's last line.
// For example, lines 1-100 with the gap 41-50 have the spans 1-40 and 51-100, and need the hashes
// of lines 40 and 100.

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

// Checkpoint returns the checkpoint for the lines of r that are not in gaps. head is the number and
// hash of the trail's newest line. It fails if this voter lacks one of the requested lines, or if a
// line between the first of them and head does not match its hash.
func (s *Store) Checkpoint(ctx context.Context, id fleet.ID, head state.Audit, r fleet.AuditRange,
	gaps []fleet.AuditRange) (*auditformat.Checkpoint, error) {
	p := &auditformat.Checkpoint{Format: 1, FleetId: id, Seq: r, Gaps: gaps}
	spans := p.Spans()
	if spans == nil || r.Last > head.Seq {
		return nil, fleet.Errorf(fleet.NotFound, "the audit trail has no lines in this period")
	}

	builder := checkpointBuilder{point: p, spans: spans, next: spans[0].First}
	var links linkCheck // compares each line with the hash in the line after it

	// Read past the range up to head, because only the hash of head is in the replicated state.
	err := s.Read(ctx, spans[0].First, head.Seq, func(seq uint64, line []byte) error {
		links.add(seq, line)
		if seq == head.Seq && links.hash != head.Hash {
			links.fail(seq)
		}
		if links.damaged != 0 { // the number of the first damaged line
			damagedSegment, _ := locate(links.damaged)
			s.scheduleDamageCheck(damagedSegment)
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

// A checkpointBuilder fills in the Hashes and Marks of a checkpoint from ascending lines.
type checkpointBuilder struct {
	point *auditformat.Checkpoint
	spans []auditformat.Span // the remaining spans; the first one contains next
	next  uint64             // the line that must come next
	marks []byte
}

// add records the hash of line b.next, and ignores any other line. A missing line therefore stops
// all progress, and finish reports it.
func (b *checkpointBuilder) add(seq uint64, hash fleet.Digest) {
	if len(b.spans) == 0 || seq != b.next {
		return
	}
	b.addMark(seq, hash)

	b.next++
	if seq == b.spans[0].Last {
		b.point.Hashes = append(b.point.Hashes, hash.String())
		b.spans = b.spans[1:]
		if len(b.spans) > 0 {
			b.next = b.spans[0].First
		}
	}
}

// addMark records the first digits of a line's hash, if the line is one of an evenly spaced sample.
// A span's hash shows only that some line was changed; these marks show roughly which one.
//
// Each mark has a fixed offset in one string, so dashes fill the places of lines in gaps, as in
// "9f2c41d0--------7be35a68".
func (b *checkpointBuilder) addMark(seq uint64, hash fleet.Digest) {
	offset := b.point.Mark(seq)
	if offset < 0 {
		return // the line is not in the sample
	}

	for len(b.marks) < offset {
		b.marks = append(b.marks, '-')
	}
	b.marks = append(b.marks, auditformat.MarkOf(hash)...)
}

func (b *checkpointBuilder) finish() (*auditformat.Checkpoint, error) {
	if len(b.spans) > 0 {
		return nil, fleet.Errorf(fleet.NotFound, "the audit trail lacks Seq %d", b.next)
	}
	b.point.Marks = string(b.marks)
	return b.point, nil
}
