package recordings

// A summary records who had a session, when, and how it ended. The host sends it to the voters while
// the session is open, and again after its end. Until then, it waits in the file ID.summary.
//
// An ordinary session streams its recording to the voters. An emergency session is authorized by the
// root key, and must work while no voter is reachable, so its recording waits here too, in the file ID.
// After its delivery, its entry stays for warnFor, so that the host keeps warning about it.

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/lib/private"
	"fleet/node/lib/wire"
	"fleet/node/peer/rpc"
	"fleet/node/protocol/sessioncast"
	"fleet/node/spec/warning"
)

// AgentCrashed is the ending of a session that was open when its agent or host died.
const AgentCrashed = "agent-crashed"

const (
	spoolVersion  = 1
	summarySuffix = ".summary"
	maxSpoolEntry = 32<<10 + maxWaitingCommands // bytes
	maxSpooled    = 1000                        // summaries
	maxSpoolBytes = 64 << 20                    // total size of spooled recordings

	reportDelay = 200 * time.Millisecond // shorter sessions are reported only once
	reportRetry = 5 * time.Second
	maxFailures = 3 // in one round of reports

	warnFor = 3 * day // how long to warn after an emergency session was reported
)

// Spool holds a host's session summaries, and the recordings of its emergency sessions,
// until voters have stored them. Summaries are also held in memory, so they are
// reported even if the disk is full.
type Spool struct {
	dir  string
	send func(context.Context, *rpc.SessionReport) error
	now  func() time.Time
	log  *slog.Logger
	wake chan struct{}
	used atomic.Int64 // bytes of recordings

	// Changing entries requires both locks, so either is enough to read it. Readers take mu, and
	// never wait for the disk. Methods named ...Locked require disk, and take mu themselves.
	disk    sync.Mutex // also guards the files; taken before mu
	mu      sync.Mutex
	entries map[fleet.CommandID]spooled

	flushing map[fleet.CommandID]chan struct{} // closed when that Flush ends; guarded by mu
}

// OpenSpool loads the entries that were spooled in dir before the agent restarted. send
// delivers a report to the voters.
func OpenSpool(dir string, send func(context.Context, *rpc.SessionReport) error, now func() time.Time, log *slog.Logger) *Spool {
	s := &Spool{
		dir:     dir,
		send:    send,
		now:     now,
		log:     log,
		wake:    make(chan struct{}, 1),
		entries: map[fleet.CommandID]spooled{},

		flushing: map[fleet.CommandID]chan struct{}{},
	}

	files, err := os.ReadDir(dir)
	s.logDiskError(err)
	for _, f := range files {
		if strings.HasSuffix(f.Name(), summarySuffix) {
			s.logDiskError(s.load(f.Name()))
		} else if info, err := f.Info(); err == nil {
			s.used.Add(info.Size())
		}
	}
	return s
}

func (s *Spool) load(name string) error {
	f, err := os.Open(filepath.Join(s.dir, name))
	if err != nil {
		return err
	}
	e, err := parseSpooled(f)
	if err = errors.Join(err, f.Close()); err != nil {
		// Remove a damaged file, but not one that a later release or another program wrote.
		// parseSpooled returns the version even with an error.
		fromLaterRelease := e.Version > spoolVersion
		if !fromLaterRelease && enrollment.Owns("session-spool/"+name) {
			s.logDiskError(os.Remove(f.Name()))
		}
		return fmt.Errorf("%s: %w", name, err)
	}

	// A session without an ending was still open when the previous agent process died.
	summary := &e.Report.Summary
	if summary.Ending == "" {
		summary.Ending = AgentCrashed
		if summary.Recorded == fleet.RecordedYes {
			summary.Recorded = fleet.RecordedPartial
		}
	}
	s.entries[summary.CommandId] = e
	return nil
}

// logDiskError logs a disk error. Such errors never prevent a session.
func (s *Spool) logDiskError(err error) {
	if ignoreMissing(err) != nil {
		s.log.Warn("cannot access the session spool", "err", err)
	}
}

func (s *Spool) path(id fleet.CommandID) string { return filepath.Join(s.dir, string(id)) }

func (s *Spool) snapshot() []spooled {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Values(s.entries))
}

func (s *Spool) setLocked(e spooled) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.entries[e.Report.Summary.CommandId] = e
}

// saveLocked writes e to its file and stores it in memory. If the write fails, Flush retries it.
func (s *Spool) saveLocked(e spooled) {
	write := os.WriteFile // no fsync for an ordinary session: the voters already have its command
	if e.Report.Summary.Emergency {
		write = private.Replace
	}

	mkdirErr := os.MkdirAll(s.dir, 0o700)
	writeErr := write(s.path(e.Report.Summary.CommandId)+summarySuffix, wire.MustMarshal(e), 0o600)
	err := cmp.Or(mkdirErr, writeErr)
	if !e.unsaved { // log only the first of a series of failures
		s.logDiskError(err)
	}
	e.unsaved = err != nil
	s.setLocked(e)
}

func (s *Spool) removeRecording(id fleet.CommandID) {
	info, err := os.Stat(s.path(id))
	if err != nil {
		s.logDiskError(err)
		return
	}
	if err := os.Remove(s.path(id)); err != nil {
		s.logDiskError(err)
		return
	}
	s.used.Add(-info.Size())
}

func (s *Spool) removeLocked(id fleet.CommandID) {
	s.removeRecording(id)
	s.logDiskError(os.Remove(s.path(id) + summarySuffix))
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.entries, id)
}

// Put stores the current state of a session. A full spool evicts its oldest entry of
// the lowest priority.
func (s *Spool) Put(report rpc.SessionReport) {
	s.disk.Lock()
	defer s.disk.Unlock()

	e, ok := s.entries[report.Summary.CommandId]
	if !ok && len(s.entries) >= maxSpooled {
		s.evictOneLocked()
	}

	e.Version = spoolVersion
	e.Report = report
	s.saveLocked(e)
	s.notify()
}

func (s *Spool) evictOneLocked() {
	evicted := slices.MinFunc(s.snapshot(), func(a, b spooled) int {
		return cmp.Or(a.priority()-b.priority(), cmp.Compare(a.Report.Summary.Began, b.Report.Summary.Began))
	})
	id := evicted.Report.Summary.CommandId
	s.log.Warn("session spool is full: summary dropped", "session", id)
	s.removeLocked(id)
}

// Append stores a chunk of an emergency session's recording. After an error, the caller must
// not append to that recording again.
func (s *Spool) Append(id fleet.CommandID, n uint32, sealed []byte) error {
	var b bytes.Buffer
	if err := wire.WriteFrame(&b, sessioncast.Frame(n, sealed)); err != nil {
		return err
	}

	s.disk.Lock()
	defer s.disk.Unlock()
	if s.used.Load()+int64(b.Len()) > maxSpoolBytes {
		return fleet.Errorf(fleet.TooLarge, "the session spool has reached its limit of %d MiB", maxSpoolBytes>>20)
	}
	const durable = true
	written, err := appendFile(s.path(id), b.Bytes(), durable)
	s.used.Add(int64(written))
	s.notify()
	return err
}

func (s *Spool) notify() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// Warnings reports recent and undelivered emergency sessions.
func (s *Spool) Warnings() []fleet.Warning {
	total, pending := 0, 0
	for _, e := range s.snapshot() {
		if e.needsWarning(s.now()) {
			total++
			if e.Reported == 0 {
				pending++
			}
		}
	}
	if total == 0 {
		return nil
	}
	return []fleet.Warning{warning.Emergency.With(total, pending)}
}
