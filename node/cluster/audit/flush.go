package audit

// This file writes the audit lines that wait in a Store's memory to disk. Each segment, a block of
// consecutive lines, has one file. k is the number of a segment, and a position is the index of a line in it.
//
// Usually the new lines continue the file, and are appended. Otherwise, as after a restart or a failed
// write, the file is read, combined with the lines in memory, and replaced.
//
// s.disk guards the files, and s.mu the fields of the Store. s.disk is always taken first.

import (
	"cmp"
	"errors"
	"io/fs"
	"maps"
	"os"
	"slices"

	"fleet/node/fleet"
	"fleet/node/lib/private"
	"fleet/node/protocol/auditformat"
)

// Flush writes buffered lines without an fsync, because log replay recreates them after a
// crash. Use Sync for durability.
func (s *Store) Flush() error {
	s.disk.Lock()
	defer s.disk.Unlock()

	s.mu.Lock()
	waiting := slices.Sorted(maps.Keys(s.recent))
	s.mu.Unlock()

	var err error
	for i, k := range waiting {
		newest := i == len(waiting)-1
		if err = s.flush(k, newest); err != nil {
			break
		}
	}
	s.setErr(err)
	return err
}

// flush writes the waiting lines of segment k. The caller holds s.disk. s.mu is released during
// the write, so that Append never waits for the disk.
func (s *Store) flush(k uint64, newest bool) error {
	b := s.beginFlush(k)
	fileEnd, err := s.writeBatch(k, b)
	if err != nil {
		return err
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.unwritten -= len(b.text) - b.count // line feeds are not counted
	r := b.source
	r.unwritten = r.unwritten[b.count:] // Append may have added more during the write
	r.fileEnd = fileEnd
	if !newest && len(r.unwritten) == 0 {
		delete(s.recent, k)
	}
	return nil
}

// A flushBatch is a copy of the lines of a segment that were waiting when a flush began.
type flushBatch struct {
	source     *recent
	text       []byte
	count      int  // the number of lines in text
	fileEnd    int  // the position after the file's last line, or unknownFileEnd
	appendable bool // the lines continue the file without a gap
}

// beginFlush copies the waiting lines of segment k. It marks the end of the file as unknown,
// because a failed write may leave half a line.
func (s *Store) beginFlush(k uint64) flushBatch {
	s.mu.Lock()
	defer s.mu.Unlock()

	r := s.recent[k]
	b := flushBatch{source: r, count: len(r.unwritten), fileEnd: r.fileEnd, appendable: r.fileEnd != unknownFileEnd}
	b.text = make([]byte, 0, min(s.unwritten+b.count, maxSegment))
	for i, at := range r.unwritten {
		if at != b.fileEnd+i {
			b.appendable = false
		}
		b.text = append(b.text, r.lines[at]...)
		b.text = append(b.text, '\n')
	}

	r.fileEnd = unknownFileEnd
	return b
}

// writeBatch appends a batch to the file of segment k or, if it cannot, saves the whole segment.
// It returns the position after the file's last line.
func (s *Store) writeBatch(k uint64, b flushBatch) (fileEnd int, err error) {
	if b.count == 0 {
		return b.fileEnd, nil
	}

	// The last lines of a segment are not appended: it is saved compressed instead.
	fileEnd = b.fileEnd + b.count
	if b.appendable && fileEnd != auditformat.SegmentLines {
		if err := s.appendFile(k, b.text); err == nil {
			return fileEnd, nil
		}
		// The append may have left half a line. Replacing the file removes that, or reports the error.
	}

	lines, err := s.load(k)
	if err != nil {
		return 0, err
	}
	if err := s.save(k, lines); err != nil {
		return 0, err
	}
	return lines.end(), nil // after a restart, the file is ahead of the log's replay
}

func (s *Store) appendFile(k uint64, text []byte) error {
	s.mu.Lock()
	known := s.files[k]
	s.mu.Unlock()

	f, err := os.OpenFile(s.path(k, plainFile), os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	_, err = f.Write(text)
	closeErr := f.Close()
	if err := errors.Join(err, closeErr); err != nil {
		return err
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.files[k] = file{size: known.size + int64(len(text)), unsynced: true}
	return nil
}

// save replaces the file of segment k. If that would overwrite damaged lines, it first copies
// the old file as evidence.
func (s *Store) save(k uint64, lines *segment) error {
	path, old, _ := s.readFile(k) // the caller has already read the file
	problems := damageHiddenByOverwrite(k, old, lines, s.inMemory(k))
	return s.replace(k, lines, path, problems)
}

// replace writes segment k, compressed if it is complete. If problems is not empty, it first
// copies the damaged file at the path old as evidence.
func (s *Store) replace(k uint64, lines *segment, old string, problems []fleet.AuditProblem) error {
	if len(problems) > 0 {
		if err := s.keepEvidence(old, problems); err != nil {
			return err
		}
	}

	text := lines.text()
	compressed := lines.isCompleteUpTo(auditformat.SegmentLines)
	if compressed {
		text = compress(text)
	}

	// Not MkdirAll: a quorum store that was set aside must not reappear.
	if err := os.Mkdir(s.dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	if err := private.Replace(s.path(k, compressed), text, 0o600); err != nil {
		return err
	}

	s.mu.Lock()
	s.files[k] = file{size: int64(len(text)), compressed: compressed}
	if len(problems) > 0 {
		s.repaired = append(s.repaired, fleet.AuditProblem{File: old, Line: problems[0].Line, Message: problems[0].Message})
	}
	s.mu.Unlock()

	// The segment may still have a file in the other format.
	return remove(s.path(k, !compressed))
}

func remove(path string) error {
	if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// Sync makes all lines durable. Err reports a failure.
func (s *Store) Sync() {
	err := s.Flush()

	s.disk.Lock()
	defer s.disk.Unlock()
	for _, k := range s.Segments() {
		if s.file(k).unsynced {
			syncErr := syncFile(s.path(k, plainFile))
			err = cmp.Or(err, syncErr)
		}
	}
	s.setErr(err)
}

func syncFile(path string) error {
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	syncErr := f.Sync()
	closeErr := f.Close()
	return cmp.Or(syncErr, closeErr)
}
