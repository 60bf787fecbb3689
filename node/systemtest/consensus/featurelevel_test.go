package consensus

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/cluster/crosscheck"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/sim"
	"fleet/raftfsm/entry"
)

// TestFeatureLevel checks that the level stays while a quorum member has the previous release, and that
// the status names that member. Once all members are upgraded, the level rises.
func TestFeatureLevel(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const old = entry.MinLevel
		f := sim.NewWith(t, 3, 1, sim.Options{Levels: map[string]uint32{"n1": old, "n2": old, "n3": old}})
		defer f.StopAll()
		level := func() uint32 { return f.Nodes[f.AwaitLeader()].Voter().Store().Features() }
		upgrade := func(name string) {
			delete(f.Levels, name)
			f.Crash(name)
			f.Start(name)
			f.AwaitReady(name)
		}

		// Only n2 has the older release, and an upgraded voter leads.
		upgrade("n1")
		upgrade("n3")
		time.Sleep(time.Minute)
		if f.AwaitLeader() == "n2" {
			f.Crash("n2")
			f.AwaitLeaderOtherThan("n2")
			f.Start("n2")
			f.AwaitReady("n2")
		}

		time.Sleep(time.Minute)
		if got := level(); got != old {
			t.Errorf("feature level %d, want %d, which is all that n2 knows", got, old)
		}

		c := f.Client()
		var status fleet.GetStatusResult
		f.CallWith(c, "GetStatus", fleet.GetStatusRequest{}, &status)
		if status.FeatureLevel != old || !slices.ContainsFunc(status.Warnings, func(w fleet.Warning) bool {
			return w.Code == "QuorumHostBehind" && strings.HasPrefix(w.Message, "quorum member n2 ")
		}) {
			t.Errorf("status: feature level %d, warnings %+v; want %d and that n2 is behind", status.FeatureLevel, status.Warnings, old)
		}
		c.Close()

		upgrade("n2")
		time.Sleep(time.Minute)
		if got := level(); got != entry.MaxLevel {
			t.Errorf("feature level %d, want %d", got, entry.MaxLevel)
		}

		// From now on, a host with an older release cannot become a voter.
		f.Levels["n4"] = old
		f.Crash("n4")
		f.Start("n4")
		f.AwaitReady("n4")
		c = f.Client()
		defer c.Close()
		err := c.Call(t.Context(), "GetCandidate", fleet.GetCandidateRequest{InstanceId: f.Nodes["n4"].ID()}, nil)
		if fleet.KindOf(err) != fleet.Conflict || !strings.Contains(err.Error(), "n4") {
			t.Errorf("a candidate of an older release: %v, want a conflict that names it", err)
		}
	})
}

// TestVoterWithAnOlderStore rolls back a voter's store, as restoring a VM snapshot would. The
// voter must exit before it votes, and restart as an agent with a warning.
func TestVoterWithAnOlderStore(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	for _, all := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			f := sim.New(t, 3, 1)
			defer f.StopAll()
			c := f.Client()
			defer func() { c.Close() }()
			victim := "n2"
			if f.AwaitLeader() == victim {
				victim = "n3"
			}

			// Copy the store, and let the voter acknowledge more entries afterward.
			f.Crash(victim)
			old := filepath.Join(t.TempDir(), "old")
			testcheck.NoError(t, os.CopyFS(old, os.DirFS(filepath.Join(f.DataDir(victim), "quorum"))))
			f.Start(victim)
			f.AwaitReady(victim)
			for range 3 {
				id := f.Send(c)
				f.CheckInvariants(id)
			}
			time.Sleep(2 * crosscheck.MarkEvery) // wait until the voters' progress is recorded in the log

			// Put the copy back.
			f.Crash(victim)
			if all { // after a full restart, only the marks in the log can reveal the rollback
				for name := range f.Nodes {
					f.Crash(name)
				}
			}
			store := filepath.Join(f.DataDir(victim), "quorum")
			testcheck.NoError(t, os.RemoveAll(store))
			testcheck.NoError(t, os.CopyFS(store, os.DirFS(old)))
			for name := range f.Hosts {
				if f.Nodes[name] == nil {
					f.Start(name)
				}
			}

			n := f.Nodes[victim]
			select {
			case <-n.Done():
			case <-time.After(time.Minute):
				t.Fatal("a voter with a rolled-back store kept running for a minute, want it to exit")
			}
			testcheck.Error(t, n.Err(), fleet.Corrupt, "older copy")

			f.Hosts[victim].Kill()
			f.Start(victim) // as the service manager would
			f.AwaitReady(victim)
			if ws := f.Nodes[victim].LocalStatus().Warnings; !slices.ContainsFunc(ws, func(w fleet.Warning) bool {
				return w.Code == fleet.WarnQuorumStore && strings.Contains(w.Message, "older copy")
			}) {
				t.Errorf("its status warns of %+v, want that its store is an older copy", ws)
			}

			c.Close()
			c = f.Client()
			checkSuccesses(f, f.Send(c), len(f.Hosts), "after the rollback")
		})
	}
}
