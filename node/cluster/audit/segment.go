package audit

// The audit trail is a sequence of lines, numbered from 1, each of which contains the hash of the
// one before it. It is stored in segments of auditformat.SegmentLines lines, one file each. Segments
// and the positions in them are numbered from 0, so line 1025 is at position 0 of segment 1.

import (
	"bytes"
	"io"
	"sync"

	"github.com/klauspost/compress/zstd"

	"fleet/node/fleet"
	"fleet/node/protocol/auditformat"
	"fleet/raftfsm/entry"
)

const (
	maxSegment = auditformat.SegmentLines * (entry.MaxLine + 1)
	window     = 1 << 20 // compression window; spans several commands, which repeat host names
)

// segment holds lines by position. A missing line is nil.
type segment [auditformat.SegmentLines][]byte

// locate returns the segment of a line, and its position there.
func locate(seq uint64) (k uint64, at int) {
	return (seq - 1) / auditformat.SegmentLines, int((seq - 1) % auditformat.SegmentLines)
}

// FirstLine returns the number of a segment's first line.
func FirstLine(k uint64) uint64 { return k*auditformat.SegmentLines + 1 }

// parseSegment parses the text of segment k, skipping incomplete lines and those of other segments.
func parseSegment(k uint64, text []byte) *segment {
	lines := new(segment)
	for line := range bytes.Lines(text) {
		line, complete := bytes.CutSuffix(line, []byte("\n"))
		seq := auditformat.SeqOf(line)
		if !complete || seq == 0 || len(line) > entry.MaxLine {
			continue
		}
		if in, at := locate(seq); in == k {
			lines[at] = line
		}
	}
	return lines
}

func (s *segment) line(seq uint64) []byte {
	_, at := locate(seq)
	return s[at]
}

func (s *segment) text() []byte {
	size := len(s) // a line feed for each line
	for _, line := range s {
		size += len(line)
	}

	text := make([]byte, 0, size)
	for _, line := range s {
		if line != nil {
			text = append(text, line...)
			text = append(text, '\n')
		}
	}
	return text
}

// isCompleteUpTo reports whether the first n lines are present and chained.
func (s *segment) isCompleteUpTo(n int) bool { return s.chained(0, n) }

// chained reports whether the lines in [from, to) are present and linked by their hashes.
func (s *segment) chained(from, to int) bool {
	for at := from; at < to; at++ {
		prev, ok := auditformat.PrevOf(s[at])
		if !ok {
			return false
		}
		if at > from && prev != fleet.Sum(s[at-1]) {
			return false
		}
	}
	return true
}

// merge takes lines from another voter's copy, from position last backwards, and returns how
// many. want is the hash of the last line, if known. A line is taken only if
// its hash is known from the line after it, so the other voter is never trusted.
//
// At a line of which neither copy is intact, the chain breaks. It resumes at the next older line
// that s has, because nothing contradicts that one.
func (s *segment) merge(theirs *segment, last int, want fleet.Digest, known bool) (taken int) {
	for at := last; at >= 0; at-- {
		keepOwn := s[at] != nil && (!known || hasHash(s[at], want))
		if !keepOwn {
			if !known || !hasHash(theirs[at], want) {
				known = false
				continue
			}
			s[at] = theirs[at]
			taken++
		}
		want, known = auditformat.PrevOf(s[at])
	}
	return taken
}

func hasHash(line []byte, want fleet.Digest) bool { return line != nil && fleet.Sum(line) == want }

// end returns the position after the last line.
func (s *segment) end() int {
	n := len(s)
	for n > 0 && s[n-1] == nil {
		n--
	}
	return n
}

var encoders = sync.Pool{New: func() any {
	z, err := zstd.NewWriter(nil,
		zstd.WithEncoderConcurrency(1),
		zstd.WithWindowSize(window),
		zstd.WithLowerEncoderMem(true),
		zstd.WithEncoderLevel(zstd.SpeedFastest))
	if err != nil {
		panic(err) // the options are constants
	}
	return z
}}

func compress(text []byte) []byte {
	z := encoders.Get().(*zstd.Encoder)
	defer encoders.Put(z)
	return z.EncodeAll(text, make([]byte, 0, len(text)/4))
}

// readAll returns the text of a file, or as much of it as is readable.
func readAll(r io.Reader, size int64, compressed bool) ([]byte, error) {
	if compressed {
		size *= 6 // estimated compression ratio
		z, err := zstd.NewReader(r, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(8*window))
		if err != nil {
			return nil, err
		}
		defer z.Close()
		r = z
	}

	text := bytes.NewBuffer(make([]byte, 0, min(size, maxSegment)+bytes.MinRead))
	_, err := text.ReadFrom(io.LimitReader(r, maxSegment))
	return text.Bytes(), err
}
