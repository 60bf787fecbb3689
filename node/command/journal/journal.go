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
	"os"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/failpoint"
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
			stampText(created), stampText(j.origin)).Because(fleet.JournalTooShort)
	case expires <= j.expired:
		return fleet.Errorf(fleet.Denied,
			"the command expired at %s and this host no longer has journal entries that old"+fleet.ReasonMayHaveRun,
			stampText(expires)).Because(fleet.JournalTooShort)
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
