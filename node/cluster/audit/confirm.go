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
	load := func(k uint64) *segment { return s.confirmedLines(k, head) }
	return s.read(ctx, first, min(last, head.Seq), load, each)
}

// confirmedLines returns segment k without the lines that may have been altered on disk.
//
// The trail is a hash chain: each line contains the hash of the one before it, and head has that
// of the newest. A line from disk is confirmed if it matches that hash. A gap is not necessarily
// damage, so the chain resumes before it. After a mismatch it does not resume from disk, because
// whoever edited the file may have recomputed the earlier hashes.
func (s *Store) confirmedLines(k uint64, head state.Audit) *segment {
	lines := s.inMemory(k) // the confirmed lines from disk are added to this copy
	stored := s.segment(k)

	// Walk backwards. want is the hash that the current line must have, if known. It starts from
	// head, or from the first line of the next segment.
	headSegment, last := locate(head.Seq)
	want, known := head.Hash, true
	if k < headSegment {
		last = auditformat.SegmentLines - 1
		want, known = auditformat.PrevOf(s.segment(k + 1)[0])
	}

	sawMismatch := false
	for at := last; at >= 0; at-- {
		switch line := stored[at]; {
		case lines[at] != nil:
			// A line in memory came from the log, so it needs no confirmation.
			want, known = auditformat.PrevOf(lines[at])
		case line == nil:
			known = false
			if s.file(k).compressed { // only complete segments are compressed
				s.scheduleDamageCheck(k)
			}
		case !known && sawMismatch:
			// This line cannot be confirmed, and the hash in it cannot be trusted.
		case !known:
			// This line stays unconfirmed, but it can confirm the one before it.
			want, known = auditformat.PrevOf(line)
		case fleet.Sum(line) == want:
			lines[at] = line
			want, known = auditformat.PrevOf(line)
		default:
			known = false
			sawMismatch = true
			s.scheduleDamageCheck(k)
		}
	}
	return lines
}
