package engine

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
)

func lockStep(inputs string) string {
	return "{name: lock, action: 'fleet:lock', inputs: {" + inputs + "}}"
}

// locked starts a run that takes a lock and then works on a host.
func (w *world) locked(inputs, host string) string {
	w.wait(time.Second)
	w.runbook("ada", lockStep(inputs), shell("work", host, "true"))
	return w.run
}

// at makes the harness look at another execution.
func (w *world) at(run string) *world {
	w.run = run
	return w
}

const (
	waitsForLock = "Waiting: lock[] Waiting"
	worksOnB     = "InProgress: lock[] Success, work[b] InProgress"
)

// A second run waits only for a lock with the same name, or without names, for one on a common host.
func TestLockConflicts(t *testing.T) {
	all := map[string]func(*world){}
	for _, c := range []struct{ held, requested, want string }{
		{"Name: x", "Name: x", waitsForLock},
		{"Name: x", "Name: z", worksOnB},
		{"InstanceIds: [a]", "InstanceIds: [" + string(nodeID("a")) + "]", waitsForLock},
		{"InstanceIds: [a]", "InstanceIds: [b, c]", worksOnB},
		{"InstanceIds: [a]", "Targets: [{Key: 'tag:role', Values: [web]}]", waitsForLock},
		{"InstanceIds: [a]", "Name: x, InstanceIds: [a]", worksOnB},
		{"Name: x", "Name: x, InstanceIds: [a]", waitsForLock},
		{"Name: x", "Name: x, Wait: false", "Failed: lock[] Failed"},
		{"Name: x", "Targets: [{Key: 'tag:role', Values: [typo]}]", "Failed: lock[] Failed"},
	} {
		all[c.held+" and "+c.requested] = func(w *world) {
			w.locked(c.held, "a")
			w.locked(c.requested, "b")
			w.want(c.want)
		}
	}
	scenarios(t, all)
}

// However the holder of a lock ends, the next run gets it.
func TestLockIsReleased(t *testing.T) {
	all := map[string]func(*world){}
	for name, end := range map[string]func(*world){
		"success": func(w *world) { w.report(fleet.Success, "a") },
		"failure": func(w *world) { w.report(fleet.Failed, "a") },
		"dead host": func(w *world) {
			w.stopRun()
			w.tick(cancelTime)
		},
		"removal": func(w *world) {
			w.define("ada", fleet.RunbookType, "holder", "")
			w.report(fleet.Success, "a")
		},
	} {
		all[name] = func(w *world) {
			w.define("ada", fleet.RunbookType, "holder", book(lockStep("Name: x"), shell("work", "a", "true")))
			w.signal("ada", w.startSignal("holder", fleet.RunbookInput{}))
			w.report(fleet.InProgress, "a")
			first := w.run
			second := w.locked("Name: x", "b")
			w.want(waitsForLock)

			end(w.at(first))
			w.at(second).want(worksOnB)
		}
	}
	scenarios(t, all)
}

// A lock has one holder at a time, also among child runs, and goes to waiting runs in order. The wait has
// a limit, and an operator can lock only the hosts on which they may run commands.
func TestLocks(t *testing.T) {
	child := book("parameters: {Host: {type: String}}", lockStep("Name: x"), shell("work", "{{ Host }}", "true"))
	scenarios(t, map[string]func(*world){
		"in the order of arrival": func(w *world) {
			var runs []string
			for range 6 {
				runs = append(runs, w.locked("Name: x", "b"))
			}

			for _, id := range runs {
				w.at(id).want(worksOnB)
				w.succeed()
			}
		},
		"a timeout names the holder": func(w *world) {
			first := w.locked("Name: x", "a")
			w.locked("Name: x", "b")
			w.tick(time.Hour)
			w.want("TimedOut: lock[] TimedOut", "run "+first[:8]+" (r, by ada) holds the lock")
		},
		"two records signed at once": func(w *world) {
			w.define("ada", fleet.RunbookType, "r", book(lockStep("Name: x"), shell("work", "a", "true")))
			var records []*entry.Derive
			for range 2 {
				w.signal("ada", w.startSignal("r", fleet.RunbookInput{}))
				records = append(records, w.signedRecord(Input{Execution: w.run}))
			}

			w.must(records[0])
			if err := w.fsm.Try(records[1]).Err; !strings.Contains(fmt.Sprint(err), "took the lock") {
				w.t.Errorf("the second record got %v, want an error that another run took the lock", err)
			}
		},
		"children share their parent's lock one at a time, ahead of other runs": func(w *world) {
			w.define("ada", fleet.RunbookType, "child", child)
			w.runbook("ada", lockStep("Name: x"),
				"{name: each, action: 'aws:executeAutomation', inputs: {DocumentName: child, "+
					"TargetMaps: [{Host: a}, {Host: a}, {Host: a}], MaxConcurrency: 2}}")
			other := w.locked("Name: x", "b")

			for range 3 {
				w.at(other).want(waitsForLock)
				w.wait(time.Second)
				w.succeed()
			}
			w.at(other).want(worksOnB)
		},
		"a rate-controlled run locks in its children": func(w *world) {
			w.locked("InstanceIds: [a]", "c")
			w.define("ada", fleet.RunbookType, "child", strings.Replace(child, "Name: x", "InstanceIds: ['{{ Host }}']", 1))
			w.signal("ada", w.startSignal("child", fleet.RunbookInput{TargetMaps: []map[string][]string{{"Host": {"a"}}, {"Host": {"b"}}}}))
			w.tick(0)

			parent := w.run
			w.at(fleet.ChildID(parent, 0, 0)).want(waitsForLock)
			w.at(fleet.ChildID(parent, 0, 1)).want(worksOnB)
		},
		"the cutoff of a window ends the wait": func(w *world) {
			w.locked("Name: x", "a")
			w.define("ada", fleet.RunbookType, "child", child)
			window := hourly()
			window.Tasks = []task{{Name: "t", Runbook: "child", TargetParameter: "Host", Targets: targets{named("b")}, FollowDocuments: true}}
			w.define("ada", fleet.WindowType, "w", string(w.json(window)))

			w.tick(time.Hour)
			w.tick(0)
			id := fleet.ChildID(w.run, 0, 0)
			w.at(id).want(waitsForLock)

			w.tick(20 * time.Minute)
			w.at(id).want("TimedOut: lock[] TimedOut", "its window")
		},
		"roles": func(w *world) {
			readDatabases := fleet.AccessRule{Operations: []string{"Read"}, Labels: map[string]string{"role": "db"}}
			w.role("web", fleet.AccessRole{Rules: append(onLabel("web", "Read", policy.SendCommand).Rules, readDatabases)})
			w.operator("bob", "web")

			w.runbook("bob", lockStep("InstanceIds: [c]"))
			w.want("Failed: lock[] Failed", "may not lock c")

			// The error does not reveal the runbook or the starter of a run that bob may not read.
			hidden := w.locked("InstanceIds: [a]", "a")
			w.runbook("bob", lockStep("InstanceIds: [a], Wait: false"))
			w.want("Failed: lock[] Failed", "run "+hidden[:8]+" holds")
		},
	})
}
