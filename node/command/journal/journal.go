// Package journal records which commands this host has accepted, started and finished, so that
// none runs twice after a redelivery, a crash or a leader change.
//
// The file is the line "fleet journal v1" followed by appended records, each framed as {u32
// length, CRC32C, msgpack}. Records that back a guarantee are fsynced before the call returns:
// accepted (before the voters are told), started (before the command runs), cancelled (nothing
// more may start) and finished (before the result is sent). Spawned and acknowledged records
// are not fsynced: no child process survives a power loss, and reporting a result is
// idempotent.
//
//   - A frame torn by a crash is at the end of the file and is truncated. Each
//     record stores how much of the file was durable when it was written. A bad
//     frame that a later record shows to have been durable is corruption, and
//     Open fails, because skipping it could run a command twice. Corruption of
//     the last records looks like a crash, and only Check detects it.
//   - After a write or fsync error, every change fails and the process must exit.
//     The exception is a full disk, where the partial write is rolled back.
//   - A journal records its start time. Older commands are refused, because they
//     may have run under an earlier journal that was lost.
//   - Entries are kept until Retention after their command expires. Compact then
//     drops them and records the latest expiry dropped. Commands that expire no
//     later than that are refused.
package journal

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/failpoint"
	"fleet/node/lib/private"
	"fleet/node/system/disk"
)

const (
	// Retention is how long an entry is kept after its command expires.
	Retention = 48 * time.Hour

	// AnswerRetention is how long an entry is kept after its command expires
	// when the quorum has not acknowledged its result.
	AnswerRetention = 30 * 24 * time.Hour

	// compactAbove is the file size in bytes above which Compact rewrites a journal that is at
	// least half obsolete.
	compactAbove = 1 << 20

	// syncAbove is the maximum number of bytes written without an fsync.
	syncAbove = 64 << 10
)

// ErrFailed is wrapped by the error of every change after a write or fsync failure. The state
// on disk is unknown, and the process must exit.
var ErrFailed = errors.New("the journal failed and can no longer be trusted")

// Key names one run of one command: the unit that happens at most once.
type Key struct {
	Command fleet.CommandID
	Attempt uint32
}

// String returns the command ID and the attempt. Package runcmd hashes this text to name a
// command's directory, so it must not change.
func (k Key) String() string { return fmt.Sprintf("%s attempt %d", k.Command, k.Attempt) }

// Accepted holds everything needed to run a command after a restart. Ticket, Document and
// Parameters are opaque to the journal, which discards the last two when the command finishes.
type Accepted struct {
	Ticket       []byte // signed; nil if the command was canceled before delivery
	Index        uint32 // this host's index among the targets
	DocumentName string
	Document     []byte
	Parameters   []byte
	Created      int64 // fleet time at which the command was created
	Expires      int64 // fleet time at which the command expires
	At           int64 // local time of acceptance

	By fleet.NodeID // the voter that canceled the command before delivery, or empty
}

// Spawned identifies a child process of a started command (see process.Identity).
type Spawned struct {
	PID   int    `msgpack:"p"`
	Start uint64 `msgpack:"s"`
	Boot  string `msgpack:"b"`
	Mark  string `msgpack:"m"`
}

// Finished is the result of a command.
type Finished struct {
	Result []byte         // signed
	Detail []byte         // per-step details; discarded once acknowledged
	Blobs  []fleet.Digest // blobs referenced by Detail
	At     int64          // local time of completion
}

// Entry is the journal's state for one key. Its slices must not be modified.
type Entry struct {
	Key
	Accepted
	Starts       int       // number of starts; above 1 only for repeatable commands
	Started      int64     // local time of the latest start
	StartBy      int64     // deadline for restarting a staged command
	Spawned      []Spawned // child processes since the latest start
	Cancel       []byte    // signed cancellation, if any; cleared when the command finishes
	Finished     *Finished // nil until the command finishes
	Acknowledged uint64    // log index of the result; 0 until it is acknowledged
}

// Hooks let tests observe the journal's disk operations and inject crashes. Production code
// uses the zero value.
type Hooks struct {
	At   failpoint.Hook
	Sync func(*os.File) error // default: (*os.File).Sync
}

// Journal is one open journal file. It may be used concurrently.
type Journal struct {
	path  string
	hooks Hooks

	mu      sync.Mutex // guards the fields below
	f       *os.File
	size    int64 // file size in bytes
	synced  int64 // bytes known to be durable
	failed  error
	origin  int64 // fleet time at which the journal starts; 0 if unknown
	expired int64 // latest Expires among the entries that Compact dropped
	entries map[Key]*Entry
	order   []Key // in order of acceptance
}

// Create creates the journal of a newly enrolled host. origin is the fleet time of enrollment;
// no command for the host can be older.
func Create(path string, origin int64) error {
	if origin <= 0 {
		return fmt.Errorf("journal: invalid start time %d", origin)
	}
	f, err := createFile(path, encode(record{Kind: kindMarks, Origin: origin}), keepExisting)
	if err != nil {
		return fmt.Errorf("journal: %w", err)
	}
	return errors.Join(private.SyncDir(filepath.Dir(path)), unlock(f), f.Close())
}

// Open opens and replays a journal. A missing file means that the journal was lost: Open
// creates a new one, which refuses all commands until Begin sets its start time. Corruption is
// an error of kind Corrupt.
func Open(path string) (*Journal, error) { return OpenHooked(path, Hooks{}) }

// OpenHooked is like Open, with test hooks.
func OpenHooked(path string, hooks Hooks) (*Journal, error) {
	if hooks.Sync == nil {
		hooks.Sync = (*os.File).Sync
	}
	j, err := open(path, hooks)
	if err != nil {
		return nil, fmt.Errorf("journal %s: %w", path, err)
	}
	return j, nil
}

func open(path string, hooks Hooks) (*Journal, error) {
	// A crash in createFile may have left its temporary file behind.
	if err := os.Remove(tempPath(path)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}

	f, err := openFile(path, false)
	if errors.Is(err, fs.ErrNotExist) {
		f, err = createFile(path, encode(record{Kind: kindMarks}), keepExisting)
	}
	if err != nil {
		return nil, err
	}

	// An earlier process may have crashed before it made the file's name durable.
	if err := private.SyncDirWith(filepath.Dir(path), hooks.Sync); err != nil {
		return nil, errors.Join(err, f.Close())
	}

	j := &Journal{path: path, hooks: hooks, f: f, entries: map[Key]*Entry{}}
	if err := j.load(); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return j, nil
}

// load locks and replays the open file, and truncates a torn tail. j is not shared yet.
func (j *Journal) load() error {
	if err := lock(j.f); err != nil {
		return fleet.Errorf(fleet.Conflict, "in use by another agent on this data directory (%w)", err)
	}

	b, err := os.ReadFile(j.path)
	if err != nil {
		return err
	}
	good, err := j.replay(b)
	if err != nil {
		return err
	}
	if good < len(b) {
		if err := j.f.Truncate(int64(good)); err != nil {
			return fmt.Errorf("truncate an incomplete record: %w", err)
		}
	}

	// The replayed data may be only in the page cache. Make it durable before acting on it.
	if err := j.hooks.Sync(j.f); err != nil {
		return err
	}
	j.size = int64(good)
	j.synced = j.size
	j.noteSizeLocked()

	// Record that the whole file is durable, so that later corruption is not mistaken for a torn write.
	err = j.appendLocked(record{Kind: kindMarks, Origin: j.origin, Expired: j.expired})
	if fleet.KindOf(err) == fleet.Unavailable {
		return nil // the disk is full; start anyway so that the host can report it
	}
	return err
}

// Close closes the file.
func (j *Journal) Close() error {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.f == nil {
		return nil
	}

	err := errors.Join(unlock(j.f), j.f.Close())
	j.f = nil
	if j.failed == nil {
		j.failed = fs.ErrClosed
	}
	return err
}

// Begin sets the start time of a re-created journal to the fleet time now. It does nothing if
// the journal already has one.
func (j *Journal) Begin(now int64) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.origin != 0 {
		return nil
	}
	if now <= 0 {
		return fmt.Errorf("journal: invalid start time %d", now)
	}
	return j.appendLocked(record{Kind: kindMarks, Origin: now, Expired: j.expired})
}

// Origin returns the fleet time at which the journal starts, or 0 if it is not set yet.
func (j *Journal) Origin() int64 {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.origin
}

// Admits returns nil if a command that is not in the journal may be accepted. Otherwise the
// error is of kind Unavailable (retry later) or Denied (the command may already have run
// here).
func (j *Journal) Admits(created, expires int64) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	switch {
	case j.failed != nil:
		return fleet.Errorf(fleet.Unavailable, "%w", j.failed)
	case j.origin == 0:
		return fleet.Errorf(fleet.Unavailable, "this host lost its command journal and needs the current time from the voters to start a new one")
	case created < j.origin:
		return fleet.Errorf(fleet.Denied,
			"the command was created at %s, before this host's journal started (%s)"+fleet.ReasonMayHaveRun,
			stampText(created), stampText(j.origin))
	case expires <= j.expired:
		return fleet.Errorf(fleet.Denied,
			"the command expired at %s and this host no longer has journal entries that old"+fleet.ReasonMayHaveRun,
			stampText(expires))
	}
	return nil
}

func stampText(ns int64) string { return time.Unix(0, ns).UTC().Format(time.RFC3339) }

// Accept records that a command will be run, and syncs.
func (j *Journal) Accept(k Key, a Accepted) error {
	return j.append(record{Kind: kindAccepted, Accepted: acceptedRecord(a), At: a.At}.withKey(k))
}

// Refuse records the result of a command that will not run, and syncs.
func (j *Journal) Refuse(k Key, a Accepted, f Finished) error {
	a.Document, a.Parameters = nil, nil
	return j.append(record{Kind: kindRefused, Accepted: acceptedRecord(a), Finished: finishedRecord(f), At: f.At}.withKey(k))
}

// Cancel records the cancellation of an accepted, unfinished command, and syncs. Start and
// Spawn then fail for that command, even after a crash.
func (j *Journal) Cancel(k Key, signed []byte) error {
	return j.append(record{Kind: kindCancelled, Cancel: signed}.withKey(k))
}

// Tombstones returns the number of entries for commands that the given voter canceled before
// they were delivered.
func (j *Journal) Tombstones(by fleet.NodeID) int {
	j.mu.Lock()
	defer j.mu.Unlock()
	n := 0
	for _, e := range j.entries {
		if e.Ticket == nil && e.By == by {
			n++
		}
	}
	return n
}

// Start records that the command is starting, and syncs. It must return before any part of the
// command runs. startBy is the deadline for restarting after a crash; 0 means the ticket's
// deadline.
func (j *Journal) Start(k Key, at, startBy int64) error {
	return j.append(record{Kind: kindStarted, At: at, StartBy: startBy}.withKey(k))
}

// Spawn records a child process of a started command.
func (j *Journal) Spawn(k Key, s Spawned) error {
	return j.append(record{Kind: kindSpawned, Spawned: &s}.withKey(k))
}

// Finish records the result, and syncs. It must return before the result is sent.
func (j *Journal) Finish(k Key, f Finished) error {
	return j.append(record{Kind: kindFinished, Finished: finishedRecord(f), At: f.At}.withKey(k))
}

// Acknowledge records that the result was committed at index, which must be positive.
func (j *Journal) Acknowledge(k Key, index uint64) error {
	return j.append(record{Kind: kindAcknowledged, Index: index}.withKey(k))
}

// Lookup finds an entry.
func (j *Journal) Lookup(k Key) (Entry, bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	e, ok := j.entries[k]
	if !ok {
		return Entry{}, false
	}
	return *e, true
}

// Entries returns all entries in the order of acceptance.
func (j *Journal) Entries() []Entry {
	j.mu.Lock()
	defer j.mu.Unlock()
	all := make([]Entry, 0, len(j.order))
	for _, k := range j.order {
		all = append(all, *j.entries[k])
	}
	return all
}

// Size is the size of the file in bytes.
func (j *Journal) Size() int64 {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.size
}

func (j *Journal) append(r record) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.appendLocked(r)
}

// appendLocked writes a record, syncs if its kind requires it, and only then updates the
// in-memory state.
func (j *Journal) appendLocked(r record) error {
	if j.failed != nil {
		return fmt.Errorf("journal: %w", j.failed)
	}
	if err := j.check(r); err != nil {
		return fmt.Errorf("journal: %w", err)
	}

	at := points[r.Kind]
	j.hooks.At.Reach(at.before, r.Command)
	r.Durable = j.synced
	frame := encode(r)
	if len(frame) > maxFrame {
		return fleet.Errorf(fleet.TooLarge, "journal: record of %d bytes exceeds the limit of %d", len(frame), maxFrame)
	}

	if _, err := j.f.WriteAt(frame, j.size); err != nil {
		return j.rollBackLocked(err)
	}
	j.size += int64(len(frame))
	if durableKinds[r.Kind] || j.size-j.synced > syncAbove {
		if err := j.syncLocked(); err != nil {
			return j.failLocked(err)
		}
		j.synced = j.size
		j.noteSizeLocked()
	}

	j.apply(r)
	j.hooks.At.Reach(at.after, r.Command)
	return nil
}

// points maps a record kind to the failpoints before and after its write. Other kinds use the
// empty failpoint, which no test hooks.
var points = map[kind]struct{ before, after failpoint.Point }{
	kindAccepted:     {failpoint.Accept, failpoint.Accepted},
	kindStarted:      {failpoint.Start, failpoint.Started},
	kindFinished:     {failpoint.Finish, failpoint.Finished},
	kindAcknowledged: {failpoint.Acknowledge, failpoint.Known},
	kindCancelled:    {failpoint.Cancel, failpoint.Cancelled},
}

// rollBackLocked handles a failed write. If the disk was full and the partial write can be
// truncated, the journal stays usable.
func (j *Journal) rollBackLocked(cause error) error {
	if !disk.IsFull(cause) {
		return j.failLocked(cause)
	}
	if err := j.f.Truncate(j.size); err != nil {
		return j.failLocked(errors.Join(cause, err))
	}
	return fleet.Errorf(fleet.Unavailable, "the disk of %s is full", filepath.Dir(j.path)).WithHint("free some space on that disk")
}

func (j *Journal) failLocked(cause error) error {
	j.failed = fmt.Errorf("%w: %w", ErrFailed, cause)
	return fmt.Errorf("journal: %w", j.failed)
}

// Compact drops entries whose retention has passed at fleet time now. It rewrites the file if
// it dropped any or much of the file is obsolete. On failure, the old file is kept.
func (j *Journal) Compact(now int64) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.failed != nil {
		return fmt.Errorf("journal: %w", j.failed)
	}

	drop := map[Key]bool{}
	expired := j.expired
	for k, e := range j.entries {
		if droppable(e, now) {
			drop[k] = true
			expired = max(expired, e.Expires)
		}
	}

	frames := j.snapshot(expired, drop)
	worthRewriting := j.size >= compactAbove && 2*int64(len(frames)) <= j.size
	if len(drop) == 0 && !worthRewriting {
		return nil
	}

	j.hooks.At.Reach(failpoint.Forget, "")
	if err := j.resetSizeNoteLocked(); err != nil {
		return fmt.Errorf("compact journal: %w", err)
	}
	f, err := createFile(j.path, frames, replaceExisting)
	if err != nil {
		j.noteSizeLocked() // the old journal stays
		return fmt.Errorf("compact journal: %w", err)
	}

	_ = j.f.Close() // the old file has been replaced
	j.f = f
	j.expired = expired
	j.size = int64(len(header) + len(frames))
	j.synced = j.size
	maps.DeleteFunc(j.entries, func(k Key, _ *Entry) bool { return drop[k] })
	j.order = slices.DeleteFunc(j.order, func(k Key) bool { return drop[k] })

	if err := private.SyncDirWith(filepath.Dir(j.path), j.hooks.Sync); err != nil {
		return j.failLocked(err) // either file could survive a power loss
	}
	j.noteSizeLocked()
	j.hooks.At.Reach(failpoint.Forgotten, "")
	return nil
}

// droppable reports whether an entry's retention has passed at time now.
func droppable(e *Entry, now int64) bool {
	switch {
	case e.Finished == nil:
		return false
	case e.Acknowledged != 0 || e.Ticket == nil: // a tombstone's result is returned to the canceling voter, not reported
		return now-e.Expires > int64(Retention)
	default:
		return now-e.Expires > int64(AnswerRetention)
	}
}

func tempPath(path string) string { return path + ".new" }

// Values for the replace argument of createFile.
const (
	keepExisting    = false
	replaceExisting = true
)

// createFile atomically writes a journal's header and frames, and returns the file open and
// locked. It replaces an existing file only if replace is set. The caller must sync the
// directory to make the name durable.
func createFile(path string, frames []byte, replace bool) (_ *os.File, err error) {
	tmp := tempPath(path)
	f, err := openFile(tmp, true)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, f.Close())
			_ = os.Remove(tmp) // best effort; return the original error
		}
	}()

	if err := lock(f); err != nil {
		return nil, err
	}
	if _, err := f.Write(append([]byte(header), frames...)); err != nil {
		return nil, err
	}
	if err := f.Sync(); err != nil {
		return nil, err
	}

	if _, err := os.Lstat(path); err == nil && !replace {
		return nil, fmt.Errorf("%s: %w", path, fs.ErrExist)
	}
	if err := rename(tmp, path); err != nil {
		return nil, err
	}
	return f, nil
}
