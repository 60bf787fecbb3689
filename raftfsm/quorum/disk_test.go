package quorum

import (
	"context"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

// delayedDisk delays each write by two fsyncs, since bbolt syncs the data and then the meta page.
type delayedDisk struct {
	raft.LogStore
	raft.StableStore
	delay time.Duration // latency of one fsync
}

func (d *delayedDisk) StoreLogs(l []*raft.Log) error {
	time.Sleep(2 * d.delay)
	return d.LogStore.StoreLogs(l)
}

func (d *delayedDisk) DeleteRange(min, max uint64) error {
	time.Sleep(2 * d.delay)
	return d.LogStore.DeleteRange(min, max)
}

func (d *delayedDisk) Set(key, value []byte) error {
	time.Sleep(2 * d.delay)
	return d.StableStore.Set(key, value)
}

// An idle leader with a hung disk is replaced within 15 s, and a follower with one stops voting.
func TestHungDisk(t *testing.T) {
	simulate(t, "of an idle leader", func(t *testing.T) {
		c := newCluster(t, 3)
		var hung sync.Map // maps a *member to the channel that its disk blocks on
		for _, m := range c.nodes {
			m.crash()
			m.probe = func() error {
				if wait, ok := hung.Load(m); ok {
					<-wait.(chan struct{})
				}
				return nil
			}
			m.start()
			c.leader()
		}

		// The leader is idle, so only the probe can notice that its disk hangs.
		l := c.leader()
		time.Sleep(time.Minute)
		repaired := make(chan struct{})
		hung.Store(l, repaired)
		start := time.Now()

		next := c.leader(l)
		took := time.Since(start)
		t.Logf("another leader after %v", took)
		if took > 15*time.Second {
			t.Errorf("another leader after %v, want within 15s", took)
		}
		if len(l.failed) != 1 {
			t.Errorf("Fatal was called %d times, want once", len(l.failed))
		}
		if _, err := next.q.Propose(t.Context(), set("k", "new")); err != nil {
			t.Errorf("Propose on the new leader: %v", err)
		}

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := l.q.Close(ctx); err == nil {
			t.Error("Close succeeded despite a hung disk")
		}
		l.q = nil
		close(repaired)
	})

	simulate(t, "of a follower", func(t *testing.T) {
		c := newCluster(t, 3)
		l := c.leader()
		victim := c.followerOf(l)
		victim.crash()
		hang := make(chan struct{})
		victim.probe = func() error { <-hang; return nil }
		victim.start()

		select {
		case <-victim.failed:
		case <-time.After(25 * time.Second):
			t.Error("a follower with a hung disk kept running")
		}

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_ = victim.q.Close(ctx)
		victim.q = nil
		close(hang)
		c.propose("k", "on")
	})
}

// With 700 ms fsyncs on every voter, the fleet is slow but leadership stays stable.
func TestSlowDisks(t *testing.T) {
	simulate(t, "700 ms", func(t *testing.T) {
		c := newCluster(t, 3)
		c.leader()
		for _, m := range c.nodes { // one at a time, since real disks do not degrade simultaneously
			m.crash()
			d := &delayedDisk{LogStore: m.mem, StableStore: m.mem, delay: 700 * time.Millisecond}
			m.logs, m.stable = d, d
			m.probe = func() error { time.Sleep(d.delay); return nil }
			m.start()
			c.leader()
		}
		time.Sleep(time.Minute)

		// Propose an entry every three seconds, for ten minutes.
		l := c.leader()
		before := l.q.Stats().Term
		committed, slowest := 0, time.Duration(0)
		for start := time.Now(); time.Since(start) < 10*time.Minute; {
			began := time.Now()
			c.propose("k", committed)
			slowest = max(slowest, time.Since(began))
			committed++
			time.Sleep(3 * time.Second)
		}

		l = c.leader()
		t.Logf("%d elections in 10 minutes; %d entries committed, the slowest in %v", l.q.Stats().Term-before, committed, slowest)
		if elections := l.q.Stats().Term - before; elections > 3 {
			t.Errorf("%d elections in 10 minutes, want at most 3", elections)
		}
		if delay := l.q.DiskDelay(); delay < SlowDisk {
			t.Errorf("DiskDelay = %v, want at least %v", delay, SlowDisk)
		}

		// Elections take longer, but still complete.
		l.crash()
		start := time.Now()
		c.leader()
		took := time.Since(start)
		t.Logf("another leader %v after the leader was lost", took)
		if took > 30*time.Second {
			t.Errorf("an election with slow disks took %v, want within 30s", took)
		}
		l.start()
	})
}

// The probe writes a single file of constant size.
func TestDiskProbe(t *testing.T) {
	dir := t.TempDir()
	var applied atomic.Pointer[position]
	applied.Store(new(position))
	probe := diskProbe(dir, &applied)
	for range 3 {
		testcheck.NoError(t, probe())
	}
	info, err := os.Stat(filepath.Join(dir, probeFile))
	if err != nil || info.Size() != 63 {
		t.Errorf("the file: %v, %v; want 63 bytes", info, err)
	}
	if err := diskProbe(filepath.Join(dir, "none"), &applied)(); err == nil {
		t.Error("the probe succeeded in a nonexistent directory")
	}
}

// A leader with a full disk immediately hands leadership to an up-to-date follower, and
// rejoins once space is freed.
func TestFullDiskHandsOver(t *testing.T) {
	simulate(t, "the leader's", func(t *testing.T) {
		c := newCluster(t, 3)
		for _, m := range c.nodes {
			m.crash()
			m.logs = &faultyLogs{LogStore: m.mem}
			m.start()
			c.leader()
		}
		time.Sleep(10 * time.Second)
		l := c.leader()

		l.logs.(*faultyLogs).set(func() error { return syscall.ENOSPC }, nil)
		start := time.Now()
		if _, err := l.q.Propose(t.Context(), set("k", 1)); fleet.KindOf(err) != fleet.Unknown {
			t.Errorf("Propose: %v, want unknown outcome", err)
		}

		next := c.leader(l)
		took := time.Since(start)
		t.Logf("another leader after %v", took)
		if took > 500*time.Millisecond { // without TimeoutNow, an election takes one to two seconds
			t.Errorf("another leader after %v, want within 500ms", took)
		}
		if err := <-l.failed; fleet.HintOf(err) == "" {
			t.Errorf("Fatal got %v without a hint, want one", err)
		}
		if _, err := next.q.Propose(t.Context(), set("k", 2)); err != nil {
			t.Errorf("Propose on the new leader: %v", err)
		}

		// The service manager keeps restarting the host until space is freed.
		l.close(10 * time.Second)
		terms := next.q.Stats().Term
		for range 5 {
			l.start()
			c.propose("k", 3)
			<-l.failed
			l.close(10 * time.Second)
		}
		if got := c.leader(l).q.Stats().Term; got != terms {
			t.Errorf("the term went from %d to %d while a voter with a full disk kept restarting", terms, got)
		}

		l.logs.(*faultyLogs).set(nil, nil)
		l.start()
		c.propose("k", 4)
		if got := c.converge()["k"]; got != "4" {
			t.Errorf("k is %q, want 4", got)
		}
	})
}
