package engine

// Helpers for the association "s".

import (
	"fmt"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/association"
	"fleet/node/spec/definition"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
)

type desired = fleet.Association

// complete adds a script, all hosts and a schedule where an association has none.
func complete(a desired) *desired {
	if a.Script+a.Document+a.Patch == "" {
		a.Script = "true"
	}
	if a.Targets == nil {
		a.Targets = targets{{All: true}}
	}
	if a.Schedule == "" {
		a.Schedule = association.DefaultSchedule
	}
	return &a
}

// associate waits a second, puts the association and ticks.
func (w *world) associate(who string, a desired, attribute ...string) {
	w.t.Helper()
	w.wait(time.Second)
	w.define(who, fleet.AssociationType, "s", string(w.json(complete(a))), attribute...)
	w.tick(0)
}

// nested returns an association that pins a nested document with a parameter and a secret.
func (w *world) nested() desired {
	t := w.documents()
	return desired{Document: t.Document, Parameters: t.Parameters, Pinned: t.Pinned}
}

// parameter waits a second, puts a parameter and ticks.
func (w *world) parameter(name, value string) {
	w.t.Helper()
	w.wait(time.Second)
	w.define("ada", "Parameter", name, value, definition.ParameterType, "String")
	w.tick(0)
}

// moveLabel moves a version label, or removes it if to is 0, and ticks.
func (w *world) moveLabel(typ, name, label string, to uint32) {
	w.t.Helper()
	d := w.view().Definition(typ, name)
	item := entry.DefineItemV1{Name: name, Expect: d.Newest().N, Labels: []entry.LabelMoveV1{{Label: label, From: d.Labelled(label), To: to}}}
	w.must(&entry.Define{Type: typ, Authority: w.signed("ada", entry.DefineOperation+typ, entry.DefineV1{Items: []entry.DefineItemV1{item}})})
	w.tick(0)
}

func (w *world) pause() {
	w.moveLabel(fleet.AssociationType, "s", fleet.PausedLabel, w.view().Newest(fleet.AssociationType, "s").N)
}

func (w *world) resume() { w.moveLabel(fleet.AssociationType, "s", fleet.PausedLabel, 0) }

// dissociate removes the association, and ticks.
func (w *world) dissociate() {
	w.define("ada", fleet.AssociationType, "s", "")
	w.tick(0)
}

// rerun is "fleet state run".
func (w *world) rerun(who string) {
	w.t.Helper()
	w.signal(who, entry.SignalV1{Action: fleet.SignalStart, Type: fleet.AssociationType, Name: "s"})
	w.tick(0)
}

func (w *world) stop() {
	w.signal("ada", entry.SignalV1{Action: fleet.SignalStop, ExecutionId: w.run})
	w.tick(0)
}

// cancel cancels the newest command, without stopping its execution.
func (w *world) cancel() {
	w.must(&entry.CancelCommand{Authority: w.signed("ada", policy.CancelCommand, entry.CancelCommandV1{CommandId: string(w.command().ID)})})
}

// pass lets the canaries and then the other hosts succeed.
func (w *world) pass() {
	w.t.Helper()
	w.succeed()
	w.succeed()
}

// list returns a host's list of associations, and its jobs by digest.
func (w *world) list(host string) (*association.List, map[fleet.Digest][]byte) {
	return NewCatalog(w.view(), w.eligible).List(w.view(), w.view().Node(nodeID(host)))
}

// wantKept checks which version of the association each host has, given as in "a1 b2". The
// version is replaced by "!" if the assignment has a Problem, and by "p" if it is paused.
// "w" means that the host has the job, but waits for the voters to start it.
// "f" is like "w", but the host may start its first run.
func (w *world) wantKept(want string) {
	w.t.Helper()
	var got []string
	for _, host := range strings.Split("abcdv", "") {
		if w.view().Node(nodeID(host)) == nil {
			continue
		}

		list, jobs := w.list(host)
		a := list.Find("s")
		if a != nil && a.Problem == association.VotersInstall && jobs[a.Job] != nil {
			got = append(got, host+"w")
			continue
		}
		if a != nil && a.Problem == association.FirstRunAllowed && jobs[a.Job] != nil {
			got = append(got, host+"f")
			continue
		}

		// Any other assignment has a job exactly if it has no problem.
		runs := a != nil && a.Problem == ""
		hasOwnJob := a != nil && jobs[a.Job] != nil
		if runs != (len(jobs) > 0) || runs != hasOwnJob {
			w.t.Errorf("%s has %d jobs for %+v, want a job: %t", host, len(jobs), a, runs)
		}

		switch {
		case a == nil:
		case a.Problem != "":
			got = append(got, host+"!")
		case a.Paused:
			got = append(got, host+"p")
		default:
			got = append(got, fmt.Sprint(host, a.Version))
		}
	}

	if strings.Join(got, " ") != want {
		w.t.Errorf("hosts keep %q, want %q", got, want)
	}
}

// job returns the parameters of a host's job as text.
func (w *world) job(host string) string {
	w.t.Helper()
	list, jobs := w.list(host)
	a := list.Find("s")
	if a == nil || a.Problem != "" {
		w.t.Fatalf("%s has no job: %+v", host, a)
	}
	job, err := association.ParseJob(jobs[a.Job])
	testcheck.NoError(w.t, err)
	return fmt.Sprint(job.Parameters)
}

func (w *world) wantJob(host, part string) {
	w.t.Helper()
	if got := w.job(host); !strings.Contains(got, part) {
		w.t.Errorf("the job of %s lacks %q: %s", host, part, got)
	}
}

// wantIdle checks that the voters write nothing more by themselves.
func (w *world) wantIdle() {
	w.t.Helper()
	before := w.fsm.Applied()
	w.tick(2 * association.RolloutTime)
	if n := w.fsm.Applied() - before; n != 0 {
		w.t.Errorf("%d more entries were written, want 0: %+v", n, w.execution().Execution)
	}
}
