// Package audit keeps a voter's copy of the audit trail.
//
// raftfsm derives the lines from the log and chains them by hash. This package writes them to
// files (Store), copies those that a snapshot skipped from other voters (fill.go), and brings
// what only one voter saw, such as a denial, into the log (Notes).
//
// No failure here stops the fleet. Lines that cannot be written wait in memory, the host
// warns, and whatever is lost is copied from other voters later.
package audit

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"fleet/node/fleet"
	"fleet/node/lib/private"
	"fleet/node/protocol/auditformat"
)

// Dir is the trail's path in the data directory. It is inside the quorum store, so that it is
// moved aside together with a log that a forced recovery superseded.
const Dir = "quorum/audit"

// maxUnwritten limits the bytes that wait in memory while files cannot be written.
const maxUnwritten = 32 << 20

// Store holds the lines in one file per segment. It is safe for concurrent use.
//
// A segment is a block of auditformat.SegmentLines consecutive lines. k is the number of a segment,
// and a position is the index of a line in it. A file is plain text while it grows, and is replaced
// by a compressed one once it is complete.
type Store struct {
	dir       string
	wake      chan struct{} // lines are waiting to be flushed
	suspected chan struct{} // a reader found damage

	disk sync.RWMutex // held to read or change files; taken before mu

	mu        sync.Mutex // guards the fields below
	files     map[uint64]file
	recent    map[uint64]*recent
	unwritten int    // bytes
	start     uint64 // earlier lines were deleted on purpose, or preceded a restore
	err       error  // result of the last write

	derived fleet.AuditRange // the last unbroken run of lines that Append received

	evidence   []string             // the paths of the copies of damaged files
	unrepaired []uint64             // segments of which the last check found no intact copy
	repaired   []fleet.AuditProblem // first problem of each replaced file, kept until the trail records it
}

type file struct {
	size       int64
	compressed bool // complete and compressed
	unsynced   bool
}

// recent holds the lines that Append received for a segment. They stay in memory until they
// are written and a later segment starts.
type recent struct {
	lines     segment
	unwritten []int // positions
	next      int   // the position that can be appended to the file; 0 if that is unknown
}

// Open returns the store in a directory, which is created with the first line.
func Open(dir string) *Store {
	s := &Store{
		dir:       dir,
		wake:      make(chan struct{}, 1),
		suspected: make(chan struct{}, 1),
		recent:    map[uint64]*recent{},
	}
	s.scan()
	return s
}

// Append takes a line from the state machine.
func (s *Store) Append(seq uint64, line []byte) {
	k, at := locate(seq)
	s.mu.Lock()
	defer s.mu.Unlock()

	continuesRun := s.derived.First != 0 && seq == s.derived.Last+1
	if !continuesRun {
		s.derived.First = seq
	}
	s.derived.Last = seq

	// Log replay repeats lines that are already in a complete file, or were deleted. Lines over the
	// memory limit are copied from other voters later.
	if s.files[k].compressed || seq < s.start || s.unwritten > maxUnwritten {
		return
	}

	r := s.recent[k]
	if r == nil {
		r = new(recent)
		s.recent[k] = r
	}
	r.lines[at] = line
	r.unwritten = append(r.unwritten, at)
	s.unwritten += len(line)

	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// DerivedFrom returns the first of the lines up to head that this voter derived from the log
// itself, or head+1. Earlier lines may be copies that only the sender of a snapshot vouches for.
func (s *Store) DerivedFrom(head uint64) uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.derived.First == 0 || s.derived.Last < head {
		return head + 1
	}
	return min(s.derived.First, head+1)
}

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
	next, err := s.writeBatch(k, b)
	if err != nil {
		return err
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.unwritten -= len(b.text) - b.count // line feeds are not counted
	r := b.source
	r.unwritten = r.unwritten[b.count:] // Append may have added more during the write
	r.next = next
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
	fileEnd    int  // the position after the file's last line; 0 if that is unknown
	appendable bool // the lines continue the file without a gap
}

// beginFlush copies the waiting lines of segment k. It marks the end of the file as unknown,
// because a failed write may leave half a line.
func (s *Store) beginFlush(k uint64) flushBatch {
	s.mu.Lock()
	defer s.mu.Unlock()

	r := s.recent[k]
	b := flushBatch{source: r, count: len(r.unwritten), fileEnd: r.next, appendable: r.next > 0}
	b.text = make([]byte, 0, min(s.unwritten+b.count, maxSegment))
	for i, at := range r.unwritten {
		if at != b.fileEnd+i {
			b.appendable = false
		}
		b.text = append(b.text, r.lines[at]...)
		b.text = append(b.text, '\n')
	}

	r.next = 0
	return b
}

// writeBatch appends a batch to the file of segment k or, if it cannot, saves the whole segment.
// It returns the position after the file's last line.
func (s *Store) writeBatch(k uint64, b flushBatch) (next int, err error) {
	if b.count == 0 {
		return b.fileEnd, nil
	}

	// The last lines of a segment are not appended: it is saved compressed instead.
	next = b.fileEnd + b.count
	if b.appendable && next != auditformat.SegmentLines {
		if err := s.appendFile(k, b.text); err == nil {
			return next, nil
		}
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

func (s *Store) setErr(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.err = err
}

// Err returns the error of the last write.
func (s *Store) Err() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.err
}

// Used returns the size of the files.
func (s *Store) Used() (size int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, f := range s.files {
		size += f.size
	}
	return size
}

// Start returns the first line of the range that this voter retains.
func (s *Store) Start() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.start
}

// Segments lists the segments that have a file or lines in memory, oldest first.
func (s *Store) Segments() []uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := slices.AppendSeq(slices.Collect(maps.Keys(s.files)), maps.Keys(s.recent))
	slices.Sort(all)
	return slices.Compact(all)
}

func (s *Store) file(k uint64) file {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.files[k]
}

// startFile holds Store.start as a decimal number. Without it, the trail starts at line 1.
const startFile = "start"

// The formats of a segment's file, for path.
const (
	plainFile      = false
	compressedFile = true
)

// path names a file after its first line.
func (s *Store) path(k uint64, compressed bool) string {
	name := fmt.Sprintf("%012d.jsonl", FirstLine(k))
	if compressed {
		name += ".zst"
	}
	return filepath.Join(s.dir, name)
}

// scan reads the directory, in which an administrator may have added or deleted files.
func (s *Store) scan() {
	s.disk.Lock()
	defer s.disk.Unlock()
	s.scanEvidence()

	entries, _ := os.ReadDir(s.dir) // the next write reports the error
	files := map[uint64]file{}
	for _, e := range entries {
		var first uint64
		if _, err := fmt.Sscanf(e.Name(), "%12d.jsonl", &first); err != nil || first == 0 {
			continue
		}
		k, _ := locate(first)
		compressed := e.Name() == filepath.Base(s.path(k, compressedFile))
		plain := e.Name() == filepath.Base(s.path(k, plainFile))
		if !compressed && !plain {
			continue
		}

		// If both files exist, the compressed one sorts last, and takes precedence.
		if info, err := e.Info(); err == nil {
			files[k] = file{size: info.Size(), compressed: compressed, unsynced: !compressed}
		}
	}

	var start uint64
	text, _ := os.ReadFile(filepath.Join(s.dir, startFile))
	if _, err := fmt.Fscan(bytes.NewReader(text), &start); err != nil || start == 0 {
		start = 1
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.files = files
	s.start = max(s.start, start)
}

// StartAt permanently discards the lines before start, and deletes their segments.
func (s *Store) StartAt(start uint64) error {
	if start <= 1 { // the trail may not exist yet
		return nil
	}

	s.disk.Lock()
	defer s.disk.Unlock()
	s.mu.Lock()
	s.start = max(s.start, start)
	s.mu.Unlock()

	for _, k := range s.Segments() {
		if FirstLine(k+1) > start {
			break
		}
		compressedErr := remove(s.path(k, compressedFile))
		plainErr := remove(s.path(k, plainFile))
		if err := cmp.Or(compressedErr, plainErr); err != nil {
			return err
		}

		s.mu.Lock()
		delete(s.files, k)
		if r := s.recent[k]; r != nil && len(r.unwritten) == 0 {
			delete(s.recent, k)
		}
		s.mu.Unlock()
	}

	return private.Replace(filepath.Join(s.dir, startFile), fmt.Appendln(nil, s.Start()), 0o600)
}
