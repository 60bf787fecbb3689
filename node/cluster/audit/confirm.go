package audit

import (
	"context"

	"fleet/node/fleet"
	"fleet/node/protocol/auditformat"
	"fleet/raftfsm/state"
)

// ReadConfirmed is like Read, but omits lines from disk whose hash is not confirmed by the
// next line or by head. The Maintainer repairs any corruption that it finds.
func (s *Store) ReadConfirmed(ctx context.Context, first, last uint64, head state.Audit,
	each func(seq uint64, line []byte) error) error {
	load := func(k uint64) *segment { return s.confirmed(k, head) }
	return s.read(ctx, first, min(last, head.Seq), load, each)
}

// confirmed returns the lines of a segment that came from the log or match their hash. After a
// mismatch it distrusts the earlier lines of the file, whose hashes may have been recomputed.
func (s *Store) confirmed(k uint64, head state.Audit) *segment {
	lines := s.inMemory(k)
	stored := s.segment(k)

	// Walk backwards, because each line contains the hash of the one before it. want is the hash
	// that the current line must have, if known. It starts from head, or from the next segment.
	headSegment, last := locate(head.Seq)
	want, known := head.Hash, true
	if k < headSegment {
		last = auditformat.SegmentLines - 1
		want, known = auditformat.PrevOf(s.segment(k + 1)[0])
	}

	broken := false
	for at := last; at >= 0; at-- {
		switch line := stored[at]; {
		case lines[at] != nil:
			// A line in memory came from the log, so it needs no confirmation.
			want, known = auditformat.PrevOf(lines[at])
		case line == nil:
			known = false
			if s.file(k).compressed { // only complete segments are compressed
				s.suspect(k)
			}
		case !known:
			// This line stays unconfirmed, but it can confirm the one before it.
			want, known = auditformat.PrevOf(line)
			known = known && !broken
		case fleet.Sum(line) == want:
			lines[at] = line
			want, known = auditformat.PrevOf(line)
		default:
			known = false
			broken = true
			s.suspect(k)
		}
	}
	return lines
}
