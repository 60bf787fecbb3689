package statemanager

import (
	"fmt"
	"testing"
	"time"

	"fleet/node/lib/hosttemplate"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/association"
)

// listing returns an assignment of one revision whose template lists some hosts.
func (w *world) listing(names ...string) association.Assignment {
	var group hosttemplate.Group
	for _, name := range names {
		group.Members = append(group.Members, hosttemplate.Member{Name: name})
	}

	a := w.yearly("lb", association.Job{Document: []byte("1"), Groups: []hosttemplate.Group{group}})
	a.Schedule.Expression = "rate(1 hour)"
	return a
}

// inputsOfNextRun waits for a local run, and returns the hosts and the host's own name that it is given.
func (w *world) inputsOfNextRun() string {
	w.t.Helper()
	w.with(func() { w.takes = time.Minute })
	for range 2 * 60 * 6 {
		time.Sleep(10 * time.Second)
		runs := w.Runs("lb").Runs
		if runs[0].Ended != 0 {
			continue
		}

		groups, err := w.HostGroups(w.t.Context(), runs[0].CommandId)
		testcheck.NoError(w.t, err)
		own, err := w.RecordFor(w.t.Context(), runs[0].CommandId)
		testcheck.NoError(w.t, err)
		return fmt.Sprint(groups[0].Members, " ", own.Name)
	}
	return "no run in two hours"
}

// A change renames a label together with a version that does not become active. The earlier version
// keeps the hosts and the host's own record from before, also after a restart.
func TestEarlierVersionKeepsItsLabels(t *testing.T) {
	inWorld(t, func(w *world) {
		w.assign(w.listing("app1"))
		_, err := w.OwnRecord(w.t.Context(), true)
		testcheck.NoError(t, err)
		w.expectStarted("at first", "1")

		emptied := w.listing()
		emptied.Problem = association.LabelsChanged
		list := listOf(emptied)
		list.Labels = 7
		w.serve(list, testVoters...)

		// The rollout's command can ask for the new record before the host has the new list.
		_, err = w.OwnRecord(w.t.Context(), false)
		testcheck.NoError(t, err)
		w.ObserveDigest(testVoters[0], new(list.Digest()))
		time.Sleep(20 * time.Second)
		w.expectStarted("after the change")

		w.stop()
		w.start()
		if got, want := w.inputsOfNextRun(), "[{app1 }] web0"; got != want {
			t.Errorf("the next run gets %s, want %s", got, want)
		}
	})
}

// A host that matches an association only by the new labels does not run its earlier version.
func TestNewHostWaitsForTheNewVersion(t *testing.T) {
	inWorld(t, func(w *world) {
		a := w.listing("app1")
		a.Problem = association.LabelsChanged

		w.assign(a)

		w.expectStarted("with nothing to keep")
	})
}
