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
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"fleet/node/fleet"
	"fleet/node/lib/private"
	"fleet/raftfsm/timereset"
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

	resets func() timereset.List // of fleet time; nil if the trail is only written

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
	unwritten []int // the positions of the lines that wait for a flush
	fileEnd   int   // the position after the file's last line, or unknownFileEnd
}

// unknownFileEnd means that lines cannot be appended to a file, so the next flush replaces it.
const unknownFileEnd = 0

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
	files := s.listSegmentFiles()
	start := s.readStartFile()

	s.mu.Lock()
	defer s.mu.Unlock()
	s.files = files
	s.start = max(s.start, start)
}

// listSegmentFiles returns the files in the directory by segment. It ignores all names but those
// that path returns, such as 000000000001.jsonl and 000000000001.jsonl.zst.
func (s *Store) listSegmentFiles() map[uint64]file {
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
	return files
}

// readStartFile returns the line number in startFile, or 1 if that is unreadable or invalid.
func (s *Store) readStartFile() uint64 {
	var start uint64
	text, _ := os.ReadFile(filepath.Join(s.dir, startFile))
	if _, err := fmt.Fscan(bytes.NewReader(text), &start); err != nil || start == 0 {
		return 1
	}
	return start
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
		if err := s.deleteSegment(k); err != nil {
			return err
		}
	}

	return private.Replace(filepath.Join(s.dir, startFile), fmt.Appendln(nil, s.Start()), 0o600)
}

// deleteSegment removes the files of segment k. It also drops the segment from memory, unless some
// of its lines wait for a flush. The caller holds s.disk.
func (s *Store) deleteSegment(k uint64) error {
	compressedErr := remove(s.path(k, compressedFile))
	plainErr := remove(s.path(k, plainFile))
	if err := cmp.Or(compressedErr, plainErr); err != nil {
		return err
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.files, k)
	if r := s.recent[k]; r != nil && len(r.unwritten) == 0 {
		delete(s.recent, k)
	}
	return nil
}
