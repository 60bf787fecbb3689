package engine

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/association"
	"fleet/node/spec/definition"
	"fleet/raftfsm/entry"
)

// Voters of different releases must derive the same bytes, or hosts adopt no list during an upgrade.
func TestGoldenAssociation(t *testing.T) {
	w := newWorld(t)
	w.setLevel(entry.MinLevel)
	a := w.nested()
	a.RunAs, a.ComplianceSeverity, a.Schedule, a.ScheduleTimezone = "app", "HIGH", "cron(0 2 * * ? *)", "UTC"
	w.offline = "c"

	w.associate("ada", a)
	w.pass()

	var got []byte
	for _, e := range w.entries {
		got = fmt.Appendf(got, "record %x\n", e.Record)
		if e.Command != nil {
			got = fmt.Appendf(got, "request %s\n", e.Command.Request)
		}
	}

	list, jobs := w.list("c")
	testcheck.Golden(t, "association.golden", fmt.Appendf(got, "list %x\njob %x\n", list.Encode(), jobs[list.Find("s").Job]))
}

// A scan's job has only the baseline of the host's own patch group.
func TestEachHostGetsItsBaseline(t *testing.T) {
	w := newWorld(t)
	w.host("b", definition.PatchGroup, "web")
	w.define("ada", "Baseline", "web", baseline)

	w.associate("ada", desired{Patch: fleet.PatchScan})
	w.pass()
	w.wantJob("b", "curl")
	if job := w.job("a"); strings.Contains(job, "curl") || strings.Contains(job, string(nodeID("b"))) {
		t.Errorf("a has the baseline of b: %s", job)
	}

	// The baseline of a patch group takes effect without a rollout.
	w.define("ada", "Baseline", "web", strings.Replace(baseline, "curl", "wget", 1))
	w.host("a", definition.PatchGroup, "web")
	w.wantJob("a", "wget")
	w.wantIdle()
}

// retire waits, and lets the state drop old executions and removals.
func (w *world) retire(d time.Duration) {
	w.wait(d)
	w.must(&entry.Retire{Stamp: w.stamp()})
	w.parameter("/other", "1") // any change of a definition prunes old removals
}

// The lists are built from the last rollout that passed, so it stays however many later ones fail. It goes
// with its association.
func TestActiveRolloutIsNeverRetired(t *testing.T) {
	w := newWorld(t)
	w.associate("ada", desired{})
	w.pass()
	w.associate("ada", desired{Script: "false"})
	w.report(fleet.Failed, "a")
	for range entry.KeptRuns + 5 {
		w.rerun("ada")
		w.report(fleet.Failed, "a")
	}

	w.retire(10 * entry.KeptFor)
	if n := len(w.view().Executions()); n != entry.KeptRuns+1 {
		t.Errorf("%d rollouts are left, want %d", n, entry.KeptRuns+1)
	}
	w.wantKept(allKeep1)
	w.wantIdle()

	w.dissociate()
	w.retire(entry.KeptRemoval)
	if n := len(w.view().Executions()); n > 0 {
		t.Errorf("%d rollouts of the removed association are left, want 0", n)
	}
	if !NewCatalog(w.view(), nil).Unused() {
		t.Error("the catalog is in use, want it unused after the removal")
	}
}

// A host rejects a list that looks older than its own, and would keep running changed or
// removed associations.
func TestHonestListsAreNeverOlder(t *testing.T) {
	testcheck.Long(t)

	// watch returns a check that compares the lists of two hosts with all that they have had.
	watch := func(w *world) func() {
		held := map[string][]*association.List{}
		return func() {
			w.t.Helper()
			for _, host := range []string{"a", "c"} {
				list, _ := w.list(host)
				for _, earlier := range held[host] {
					if list.Older(earlier, w.now) {
						w.t.Fatalf("at %s\n%+v is older than\n%+v", w.now, list, earlier)
					}
				}
				held[host] = append(held[host], list)
			}
		}
	}

	t.Run("a rollout ends long after the removal", func(t *testing.T) {
		w := newWorld(t)
		check := watch(w)
		w.associate("ada", desired{})
		w.dissociate()

		w.expire(20 * 24 * time.Hour)
		check()
		w.retire(11 * 24 * time.Hour)
		check()
	})

	seeds := testcheck.Size[uint64](2, 8)
	for seed := range seeds {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			w, random := newWorld(t), rand.New(rand.NewPCG(seed, 0))
			check, nested := watch(w), w.nested()

			for range 120 {
				w.wait(time.Duration(random.IntN(3)) * time.Second)
				exists := w.view().Newest(fleet.AssociationType, "s") != nil
				paused := w.view().Paused(fleet.AssociationType, "s")
				open := w.view().Rollouts("s").Open != nil

				switch n := random.IntN(16); {
				case n == 0:
					w.associate("ada", nested)
				case n == 1:
					w.associate("ada", desired{Targets: targets{{Labels: []fleet.LabelFilter{{Key: "role", Values: []string{"web"}}}}}})
				case n == 2 && exists:
					w.dissociate()
				case n == 3 && exists && !paused:
					w.pause()
				case n <= 5 && paused:
					w.resume()
				case n == 6 && exists && !paused && !open:
					w.rerun("ada")
				case n == 7:
					w.parameter("/web/port", fmt.Sprint(random.IntN(100)))
				case n == 8:
					w.host("c", "role", []string{"web", "db"}[random.IntN(2)])
				case n == 9:
					w.retire(time.Duration(random.IntN(40*24)) * time.Hour)
				case n == 10:
					w.report(fleet.Failed, "a")
				case n == 11 && open:
					w.stop()
				default:
					w.succeed()
				}
				check()
			}
		})
	}
}
