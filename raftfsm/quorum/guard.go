package quorum

// Raft has three stores: the log, the term and vote, and the snapshots. Their wrappers (logStore,
// stableStore and snapshotStore) run operations through the guard in this file. Without that, a voter
// would continue on a bad disk: bbolt's next commit reports success after a failed fsync, and a leader
// whose disk hangs keeps leading, because heartbeats need no disk.

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"path/filepath"
	"runtime"
	"sync"
	"time"

	"fleet/node/lib/private"

	"github.com/hashicorp/raft"
)

// guard monitors a Quorum's stores, and stops the Quorum on the first failure or timeout.
type guard struct {
	limit time.Duration // timeout per operation; 0 means none

	mu        sync.Mutex  // guards the fields below
	onFailure func(error) // nil until Raft has started
	failed    error       // the first failure
}

// errFailed is returned for every operation after a failure, because the disk cannot be
// trusted after a failed write.
var errFailed = errors.New("the store is disabled after an earlier failure")

// errCorrupt is wrapped by every error about corrupt stored data.
var errCorrupt = errors.New("the data failed its integrity check")

// setFailureHandler sets the callback for the first failure, and calls it now if one has already occurred.
// Without a handler, errors are only returned, for the code that opens the stores to report.
func (g *guard) setFailureHandler(onFailure func(error)) {
	g.mu.Lock()
	g.onFailure = onFailure
	failed := g.failed
	g.mu.Unlock()
	if failed != nil {
		onFailure(failed)
	}
}

func (g *guard) hasFailureHandler() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.onFailure != nil
}

func (g *guard) fail(err error) {
	g.mu.Lock()
	first := g.failed == nil
	onFailure := g.onFailure
	if first {
		g.failed = err
	}
	g.mu.Unlock()

	if first && onFailure != nil {
		onFailure(err)
	}
}

// do runs one operation of a store. If it fails or times out, all later operations fail too.
func (g *guard) do(what string, op func() error) error {
	g.mu.Lock()
	failed := g.failed
	g.mu.Unlock()
	if failed != nil {
		return fmt.Errorf("%s: %w", what, errFailed)
	}

	if g.limit > 0 {
		stopWatchdog := g.startWatchdog(what)
		defer stopWatchdog()
	}
	err := storeResult(op())
	if err == nil || isNotFound(err) {
		return err
	}

	err = fmt.Errorf("%s: %w", what, err)
	g.fail(err)
	return err
}

// limitSteps is the number of timer ticks into which an operation's timeout is divided.
const limitSteps = 10

// startWatchdog fails the guard unless the returned function is called within the timeout. A pause of
// the process or machine counts as a single tick, however long, so it is not mistaken for a
// hung disk.
func (g *guard) startWatchdog(what string) (stop func()) {
	w := &watchdog{guard: g, what: what, ticksLeft: limitSteps}

	// Hold the lock, so that the first tick cannot run before the timer is assigned.
	w.mu.Lock()
	defer w.mu.Unlock()
	w.timer = time.AfterFunc(g.limit/limitSteps, w.tick)
	return w.stop
}

// watchdog counts down the timeout of one operation.
type watchdog struct {
	guard *guard
	what  string

	mu        sync.Mutex // guards the fields below
	timer     *time.Timer
	ticksLeft int
	stopped   bool
}

func (w *watchdog) tick() {
	if expired := w.countDown(); expired {
		w.guard.fail(fmt.Errorf("%s: the disk has not responded for %s", w.what, w.guard.limit))
	}
}

// countDown uses up one tick, and schedules the next if any are left.
func (w *watchdog) countDown() (expired bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.stopped {
		return false
	}

	w.ticksLeft--
	if w.ticksLeft > 0 {
		w.timer.Reset(w.guard.limit / limitSteps)
	}
	return w.ticksLeft == 0
}

func (w *watchdog) stop() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.stopped = true
	w.timer.Stop()
}

// mustDo is like do, for operations whose failure would make Raft panic. It exits the calling
// goroutine instead, so that the process can shut down cleanly.
func (g *guard) mustDo(what string, op func() error) error {
	err := g.do(what, op)
	if err != nil && !isNotFound(err) && g.hasFailureHandler() {
		runtime.Goexit()
	}
	return err
}

// isNotFound reports whether err means a missing log entry or key, which is not a store
// failure. Raft also detects the latter by its text.
func isNotFound(err error) bool {
	return errors.Is(err, raft.ErrLogNotFound) || err.Error() == "not found"
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// logStore adds a checksum to each entry, because bbolt has none for data pages. Each host
// computes it locally and stores it as the last four bytes of Extensions.
type logStore struct {
	raft.LogStore
	guard *guard
}

func (s *logStore) FirstIndex() (i uint64, err error) {
	err = s.guard.do("first log index", func() error {
		i, err = s.LogStore.FirstIndex()
		return err
	})
	return i, err
}

func (s *logStore) LastIndex() (i uint64, err error) {
	err = s.guard.do("last log index", func() error {
		i, err = s.LogStore.LastIndex()
		return err
	})
	return i, err
}

func (s *logStore) GetLog(index uint64, l *raft.Log) error {
	return s.guard.mustDo(fmt.Sprintf("read log entry %d", index), func() error {
		var got raft.Log
		if err := s.LogStore.GetLog(index, &got); err != nil {
			return err
		}

		// Remove the checksum, so that Raft gets back the Extensions that it stored.
		n := len(got.Extensions) - crc32.Size
		if n < 0 {
			return fmt.Errorf("missing checksum: %w", errCorrupt)
		}
		sum := binary.BigEndian.Uint32(got.Extensions[n:])
		got.Extensions = got.Extensions[:n:n]
		if n == 0 {
			got.Extensions = nil
		}

		if got.Index != index || sum != logSum(&got) {
			return errCorrupt
		}
		*l = got
		return nil
	})
}

func (s *logStore) StoreLog(l *raft.Log) error { return s.StoreLogs([]*raft.Log{l}) }

func (s *logStore) StoreLogs(logs []*raft.Log) error {
	return s.guard.do("write log entries", func() error {
		summed := make([]*raft.Log, len(logs))
		for i, l := range logs {
			c := *l // copy, because Raft keeps using the original
			c.Extensions = binary.BigEndian.AppendUint32(bytes.Clone(l.Extensions), logSum(l))
			summed[i] = &c
		}
		return s.LogStore.StoreLogs(summed)
	})
}

func (s *logStore) DeleteRange(min, max uint64) error {
	return s.guard.do("delete log entries", func() error { return s.LogStore.DeleteRange(min, max) })
}

// logSum returns the checksum of all stored fields of an entry.
func logSum(l *raft.Log) uint32 {
	head := make([]byte, 0, 64)
	head = binary.BigEndian.AppendUint64(head, l.Index)
	head = binary.BigEndian.AppendUint64(head, l.Term)
	head = append(head, byte(l.Type))
	head = binary.BigEndian.AppendUint64(head, uint64(l.AppendedAt.Unix()))
	head = binary.BigEndian.AppendUint32(head, uint32(l.AppendedAt.Nanosecond()))
	head = binary.BigEndian.AppendUint64(head, uint64(len(l.Data)))

	sum := crc32.Update(0, castagnoli, head)
	sum = crc32.Update(sum, castagnoli, l.Data)
	return crc32.Update(sum, castagnoli, l.Extensions)
}

// stableStore adds checksums to Raft's current term and vote. Raft writes a vote as two keys,
// the term first. stableStore combines them into one record, to save a disk write during
// elections.
type stableStore struct {
	raft.StableStore
	guard *guard

	mu       sync.Mutex // guards the fields below
	voteTerm []byte     // buffered until Raft sets the candidate
}

// Raft's two vote keys, and the key of the combined record: an 8-byte term followed by the candidate.
var (
	keyVoteTerm      = []byte("LastVoteTerm")
	keyVoteCandidate = []byte("LastVoteCand")
	keyVote          = []byte("FleetVote")
)

// termSize is the size of the term in a combined vote record.
const termSize = 8

func (s *stableStore) Set(key, value []byte) error {
	switch {
	case bytes.Equal(key, keyVoteTerm):
		s.mu.Lock()
		defer s.mu.Unlock()
		s.voteTerm = bytes.Clone(value)
		return nil
	case bytes.Equal(key, keyVoteCandidate):
		s.mu.Lock()
		term := s.voteTerm
		s.mu.Unlock()
		if len(term) != termSize {
			return fmt.Errorf("write %s: the vote's term was not set first", key)
		}
		return s.set(keyVote, append(bytes.Clone(term), value...))
	}
	return s.set(key, value)
}

func (s *stableStore) set(key, value []byte) error {
	return s.guard.mustDo(fmt.Sprintf("write %s", key), func() error {
		summed := binary.BigEndian.AppendUint32(bytes.Clone(value), stableSum(key, value))
		return s.StableStore.Set(key, summed)
	})
}

func (s *stableStore) Get(key []byte) ([]byte, error) {
	isTerm := bytes.Equal(key, keyVoteTerm)
	isCandidate := bytes.Equal(key, keyVoteCandidate)
	if !isTerm && !isCandidate {
		return s.get(key)
	}

	vote, err := s.get(keyVote)
	switch {
	case err != nil:
		return nil, err
	case len(vote) < termSize:
		return nil, fmt.Errorf("read %s: %d bytes: %w", keyVote, len(vote), errCorrupt)
	case isTerm:
		return vote[:termSize:termSize], nil
	}
	return vote[termSize:], nil
}

func (s *stableStore) get(key []byte) (value []byte, err error) {
	err = s.guard.mustDo(fmt.Sprintf("read %s", key), func() error {
		got, err := s.StableStore.Get(key)
		if err != nil {
			return err
		}

		n := len(got) - crc32.Size
		if n < 0 || binary.BigEndian.Uint32(got[n:]) != stableSum(key, got[:n]) {
			return errCorrupt
		}
		value = got[:n:n]
		return nil
	})
	return value, err
}

func (s *stableStore) SetUint64(key []byte, value uint64) error {
	return s.Set(key, binary.BigEndian.AppendUint64(nil, value))
}

func (s *stableStore) GetUint64(key []byte) (uint64, error) {
	b, err := s.Get(key)
	if err != nil {
		return 0, err
	}
	if len(b) != 8 {
		return 0, fmt.Errorf("read %s: got %d bytes, expected 8: %w", key, len(b), errCorrupt)
	}
	return binary.BigEndian.Uint64(b), nil
}

func stableSum(key, value []byte) uint32 {
	sum := crc32.Update(0, castagnoli, key)
	return crc32.Update(sum, castagnoli, append([]byte{0}, value...))
}

// snapshotStore reports failures to the guard. Snapshots have their own checksums.
type snapshotStore struct {
	raft.SnapshotStore
	guard *guard
	dir   string // the snapshot directory; empty for an in-memory store
}

func (s *snapshotStore) Create(v raft.SnapshotVersion, index, term uint64, c raft.Configuration, configIndex uint64,
	t raft.Transport) (raft.SnapshotSink, error) {
	var sink raft.SnapshotSink
	err := s.guard.do("create snapshot", func() (err error) {
		sink, err = s.SnapshotStore.Create(v, index, term, c, configIndex, t)
		if err != nil {
			return err
		}
		if s.dir == "" {
			return nil
		}

		// Raft fsyncs the files and the parent directory, but not the snapshot's own directory. A
		// power failure could otherwise leave an empty snapshot and an already compacted log.
		return private.SyncDir(filepath.Join(s.dir, sink.ID()+unfinished))
	})
	if err != nil {
		return nil, err
	}
	return &snapshotSink{sink, s.guard}, nil
}

func (s *snapshotStore) List() (metas []*raft.SnapshotMeta, err error) {
	err = s.guard.do("list snapshots", func() error {
		metas, err = s.SnapshotStore.List()
		return err
	})
	return metas, err
}

func (s *snapshotStore) Open(id string) (meta *raft.SnapshotMeta, r io.ReadCloser, err error) {
	// No timeout, because Open reads the whole snapshot.
	meta, r, err = s.SnapshotStore.Open(id)
	if err == nil {
		return meta, r, nil
	}

	// A snapshot that was replaced since List is not a store failure, and an in-memory store has no
	// other errors. At startup, any error is left to Raft, which falls back to an older snapshot.
	_, inMemory := s.SnapshotStore.(*raft.InmemSnapshotStore)
	replaced := inMemory || errors.Is(err, fs.ErrNotExist)
	raftStarted := s.guard.hasFailureHandler()
	if !replaced && raftStarted {
		s.guard.fail(fmt.Errorf("open snapshot %s: %w", id, err))
	}
	return meta, r, err
}

type snapshotSink struct {
	raft.SnapshotSink
	guard *guard
}

func (s *snapshotSink) Write(b []byte) (n int, err error) {
	err = s.guard.do("write snapshot", func() error {
		n, err = s.SnapshotSink.Write(b)
		return err
	})
	return n, err
}

func (s *snapshotSink) Close() error {
	return s.guard.do("finish snapshot", s.SnapshotSink.Close)
}
