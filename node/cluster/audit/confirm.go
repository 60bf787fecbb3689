package audit

import (
	"context"

	"fleet/node/fleet"
	"fleet/raftfsm/state"
)

// ReadConfirmed is like Read, but omits lines from disk whose hash is not confirmed by the
// next line or by head. The Maintainer repairs any corruption that it finds.
func (s *Store) ReadConfirmed(ctx context.Context, first, last uint64, head state.Audit, each func(seq uint64, line []byte) error) error {
	return s.read(ctx, first, min(last, head.Seq), func(k uint64) *segment { return s.confirmed(k, head) }, each)
}

// confirmed returns the lines of a segment that came from the log or match their hash. After a
// mismatch it distrusts the earlier lines of the file, whose hashes may have been recomputed.
func (s *Store) confirmed(k uint64, head state.Audit) *segment {
	lines, stored := s.inMemory(k), s.segment(k)
	top, last := locate(head.Seq)
	want, known, broken := head.Hash, true, false
	if k < top {
		last = SegmentLines - 1
		want, known = PrevOf(s.segment(k + 1)[0])
	}
	for at := last; at >= 0; at-- {
		switch line := stored[at]; {
		case lines[at] != nil:
			want, known = PrevOf(lines[at])
		case line == nil:
			if known = false; s.file(k).compressed {
				s.suspect(k)
			}
		case !known:
			want, known = PrevOf(line)
			known = known && !broken
		case fleet.Sum(line) == want:
			lines[at] = line
			want, known = PrevOf(line)
		default:
			known, broken = false, true
			s.suspect(k)
		}
	}
	return lines
}
