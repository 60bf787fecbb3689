package quorum

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"
)

// Raft notices a disk that hangs only by its own reads and writes, and a leader
// of an idle fleet makes none: it would go on to lead, since heartbeats need no
// disk, and the first entry would find out. So a few bytes are written, as a
// log entry is, and the guard times that like everything else.

const (
	probeFile = "probe"

	leaderProbe = time.Second      // between two writes of a leader, or while there is none
	otherProbe  = 10 * time.Second // of any other host of the quorum

	// SlowDisk is how long writes take of a disk that is called slow.
	SlowDisk = 300 * time.Millisecond

	// electionSyncs is how many syncs a candidate waits for at least. An election
	// needs six, one after the other: the candidate's term, the voter's term and
	// its vote, each a write that bbolt syncs twice.
	electionSyncs = 8
)

// electionTimeout is how long a candidate waits for votes, at least; at most
// twice that. With less than the disks need, no election ever ends.
func electionTimeout(t Timing, disk time.Duration) time.Duration {
	return max(2*t.Heartbeat, (electionSyncs * disk).Round(time.Second))
}

// diskProbe writes to the disk of a directory and waits until it is there. The
// file keeps its size, so that a full disk is told by what must grow.
func diskProbe(dir string, applied *atomic.Pointer[position]) func() error {
	path := filepath.Join(dir, probeFile)
	return func() (err error) {
		f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE, 0o600)
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, f.Close()) }()
		last := applied.Load()
		if _, err := fmt.Fprintf(f, "%020d\n%020d %020d\n", time.Now().UnixNano(), last.index, last.term); err != nil {
			return err
		}
		return f.Sync()
	}
}

// watchDisk writes now and then, and ends with the first write that fails.
func (q *Quorum) watchDisk(g *guard, probe func() error) {
	for {
		every := otherProbe
		if q.IsLeader() || q.Leader() == "" {
			every = leaderProbe
		}
		select {
		case <-time.After(every):
		case <-q.ctx.Done():
			_ = g.do("write to the disk", probe) // for replay; the guard reports a failure
			return
		case <-q.dead:
			return
		}
		began := time.Now()
		if err := g.do("write to the disk", probe); err != nil {
			return
		}
		q.mu.Lock()
		q.writes = append(q.writes[max(0, len(q.writes)-2):len(q.writes):len(q.writes)], time.Since(began))
		q.mu.Unlock()
		c := q.raft.ReloadableConfig()
		if wait := electionTimeout(q.cfg.Timing, q.DiskDelay()); wait != c.ElectionTimeout {
			c.ElectionTimeout = wait
			if err := q.raft.ReloadConfig(c); err != nil {
				q.log.Error("time for elections not changed", "dur", wait, "err", err)
			}
		}
	}
}

// DiskDelay is the least that the last three writes to the disk took; 0 before
// there were three. Above SlowDisk the quorum is slow, elections too.
func (q *Quorum) DiskDelay() time.Duration {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.writes) < 3 {
		return 0
	}
	return slices.Min(q.writes)
}
