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
	err := s.walk(ctx, r, addGap, skipLine)
	if err == nil && len(gaps) > auditformat.MaxGaps {
		return nil, fleet.Errorf(fleet.TooLarge,
			"the audit trail has %d gaps in this period, and an export can declare %d", len(gaps), auditformat.MaxGaps).
			WithHint("export a shorter period")
	}
	return gaps, err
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

	var marks []byte
	var links linkCheck
	next := spans[0].First

	// Read past the range up to head, because only the hash of head is in the replicated state.
	err := s.Read(ctx, next, head.Seq, func(seq uint64, line []byte) error {
		links.add(seq, line)
		if seq == head.Seq && links.hash != head.Hash {
			links.fail(seq)
		}
		if links.damaged != 0 {
			k, _ := locate(links.damaged)
			s.suspect(k)
			return fleet.Errorf(fleet.Conflict, "the audit trail is damaged near Seq %d", links.damaged).
				WithHint("locate the damage with: fleet audit verify")
		}

		if len(spans) == 0 || seq != next {
			return nil
		}
		if at := p.Mark(seq); at >= 0 {
			for len(marks) < at { // lines in gaps
				marks = append(marks, '-')
			}
			marks = append(marks, auditformat.MarkOf(links.hash)...)
		}

		next++
		if seq == spans[0].Last {
			p.Hashes = append(p.Hashes, links.hash.String())
			spans = spans[1:]
			if len(spans) > 0 {
				next = spans[0].First
			}
		}
		return nil
	})

	if err == nil && len(spans) > 0 {
		err = fleet.Errorf(fleet.NotFound, "the audit trail lacks Seq %d", next)
	}
	p.Marks = string(marks)
	return p, err
}
