package audit

// The lines of the audit trail are numbered from 1 (seq), and stored in segments: blocks with a fixed
// number of lines, one file each. k is the number of a segment, and a position is the index of a line
// in it. The newest lines are in memory and may not be written yet, so a read combines both sources.
// A line that this voter lacks is nil.

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"sort"
	"time"

	"fleet/node/fleet"
	"fleet/node/protocol/auditformat"
)

// Read calls each for the lines from first to last that this voter has, in order, until each
// returns an error. Lines can be missing: compare the numbers. They are not verified, and must
// not be changed.
func (s *Store) Read(ctx context.Context, first, last uint64, each func(seq uint64, line []byte) error) error {
	return s.read(ctx, first, last, s.segment, each)
}

// read implements Read. It calls load to get the segments that are not in memory.
func (s *Store) read(ctx context.Context, first, last uint64, load func(k uint64) *segment,
	each func(seq uint64, line []byte) error) error {
	if first > last {
		return nil
	}

	for _, k := range s.Segments() {
		segmentFirst := FirstLine(k)
		segmentLast := FirstLine(k+1) - 1
		if segmentLast < first || segmentFirst > last {
			continue
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}

		// Convert the wanted line numbers to positions in this segment. Both ends are inclusive.
		from := int(max(first, segmentFirst) - segmentFirst)
		to := int(min(last, segmentLast) - segmentFirst)
		lines := s.fromMemory(k, from, to)
		if lines == nil {
			lines = load(k)[from : to+1]
		}

		for i, line := range lines {
			if line == nil {
				continue
			}
			if err := each(segmentFirst+uint64(from+i), line); err != nil {
				return err
			}
		}
	}
	return nil
}

// fromMemory returns a range of lines if all are in memory, which is typical for a reader that
// tails the trail.
func (s *Store) fromMemory(k uint64, from, to int) [][]byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.recent[k]
	if r == nil {
		return nil
	}

	lines := make([][]byte, 0, to+1-from)
	for _, line := range r.lines[from : to+1] {
		if line == nil {
			return nil
		}
		lines = append(lines, line)
	}
	return lines
}

// Seek returns a lower bound for the sequence number of the first line at or after t.
func (s *Store) Seek(t time.Time) uint64 {
	segments := s.Segments()
	want := t.UTC().Format(fleet.AuditTimeLayout) // this layout sorts chronologically as text

	// Find the first segment that began at or after t. An unreadable one counts as such, which can
	// only make the result earlier.
	i := sort.Search(len(segments), func(i int) bool {
		began := s.startTime(segments[i])
		return began == "" || began >= want
	})
	if i == 0 {
		return s.Start()
	}
	// The line may be anywhere in the last segment that began before t.
	return FirstLine(segments[i-1])
}

// startTime returns the time of a segment's first readable line, or "".
func (s *Store) startTime(k uint64) string {
	for i, line := range s.segment(k) {
		if line != nil {
			return s.TimeOf(FirstLine(k)+uint64(i), line)
		}
	}
	return ""
}

// TimeOf returns the time by which to search for a line, or "". Unlike the dates in the lines, it does
// not decrease at a reset of fleet time.
func (s *Store) TimeOf(seq uint64, line []byte) string {
	date := auditformat.TimeOf(line)
	if s.resets == nil || seq > s.resets().Line() {
		return date
	}

	at, err := time.Parse(fleet.AuditTimeLayout, date)
	if err != nil {
		return date
	}
	return s.resets().LineTime(seq, at).UTC().Format(fleet.AuditTimeLayout)
}

// File returns the path and the text of a segment's file as it is on disk. With an error,
// the text is what was readable.
func (s *Store) File(k uint64) (path string, text []byte, err error) {
	s.disk.RLock()
	defer s.disk.RUnlock()
	return s.readFile(k)
}

// readFile implements File. The caller holds s.disk.
func (s *Store) readFile(k uint64) (path string, text []byte, err error) {
	// A complete segment has a compressed file, and any other has a plain one.
	compressed := true
	f, err := os.Open(s.path(k, compressed))
	if errors.Is(err, fs.ErrNotExist) {
		compressed = false
		f, err = os.Open(s.path(k, compressed))
	}
	path = s.path(k, compressed)
	if err != nil {
		return path, nil, err
	}
	defer f.Close() //nolint:errcheck // only read from

	text, err = readAll(f, s.file(k).size, compressed)
	if err != nil {
		err = fmt.Errorf("read %s: %w", path, err)
	}
	return path, text, err
}

// segment returns the lines that this voter has. Those of a damaged file are missing.
func (s *Store) segment(k uint64) *segment {
	s.disk.RLock()
	defer s.disk.RUnlock()
	lines, _ := s.load(k)
	return lines
}

// loadFile returns the readable lines of a segment's file, even with an error. A missing file is empty.
func (s *Store) loadFile(k uint64) (*segment, error) {
	_, text, err := s.readFile(k)
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	return parseSegment(k, text), err
}

// load merges the lines of a segment's file, if any, with those in memory. After an error, do
// not save the result: that would lose the unreadable lines.
func (s *Store) load(k uint64) (*segment, error) {
	lines, err := s.loadFile(k)

	s.mu.Lock()
	defer s.mu.Unlock()
	if r := s.recent[k]; r != nil {
		for at, line := range r.lines {
			if line != nil {
				lines[at] = line
			}
		}
	}
	return lines, err
}
