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

// Raft notices a hung disk only through its own I/O. An idle leader does none, since
// heartbeats need no disk, so it would stay leader until the next entry. A periodic probe
// therefore writes and fsyncs a few bytes, under the guard's timeout.

const (
	probeFile = "probe"

	leaderProbe = time.Second      // probe interval on the leader, or while there is no leader
	otherProbe  = 10 * time.Second // probe interval on other quorum members

	keptProbes = 3 // latencies from which DiskDelay is computed

	// SlowDisk is the write latency above which a disk is considered slow.
	SlowDisk = 300 * time.Millisecond

	// electionSyncs is the minimum election timeout, in fsyncs. An election needs six in sequence:
	// bbolt syncs twice each for the candidate's term, the voter's term and its vote.
	electionSyncs = 8
)

// electionTimeout returns Raft's election timeout; a candidate waits one to two times as long.
// It scales with disk latency, or slow disks would make every election time out.
func electionTimeout(t Timing, disk time.Duration) time.Duration {
	return max(2*t.Heartbeat, (electionSyncs * disk).Round(time.Second))
}

// diskProbe returns a function that writes and fsyncs the probe file in dir. The file's size
// is constant, so a full disk is reported by the writes that need space, not by the probe.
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

// watchDisk probes the disk periodically, and returns after the first failure.
func (q *Quorum) watchDisk(g *guard, probe func() error) {
	for {
		every := otherProbe
		if q.IsLeader() || q.Leader() == "" {
			every = leaderProbe
		}
		select {
		case <-time.After(every):
		case <-q.ctx.Done():
			_ = g.do("write to the disk", probe) // record the applied position for replay; the guard reports any failure
			return
		case <-q.dead:
			return
		}

		began := time.Now()
		if err := g.do("write to the disk", probe); err != nil {
			return
		}
		q.recordLatency(time.Since(began))

		c := q.raft.ReloadableConfig()
		if wait := electionTimeout(q.cfg.Timing, q.DiskDelay()); wait != c.ElectionTimeout {
			c.ElectionTimeout = wait
			if err := q.raft.ReloadConfig(c); err != nil {
				q.log.Error("failed to update the election timeout", "dur", wait, "err", err)
			}
		}
	}
}

// recordLatency adds the latency of a disk probe, and forgets the oldest.
func (q *Quorum) recordLatency(d time.Duration) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.writes = append(q.writes, d)
	if extra := len(q.writes) - keptProbes; extra > 0 {
		q.writes = q.writes[extra:]
	}
}

// DiskDelay returns the lowest latency of the last three disk probes, or 0 until there are
// three. Above SlowDisk, commits and elections are slow.
func (q *Quorum) DiskDelay() time.Duration {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.writes) < keptProbes {
		return 0
	}
	return slices.Min(q.writes)
}
