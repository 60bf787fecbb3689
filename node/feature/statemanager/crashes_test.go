package statemanager

import (
	"context"
	"testing"
	"time"

	"fleet/node/command/runcmd"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/association"
	"fleet/node/trust/ticket"
)

// rollOutCrashingChange applies a revision successfully. Its service has crashed by the time anyone asks.
func (w *world) rollOutCrashingChange(revision string) {
	mark := association.Mark{Name: "app", Version: 2, Revision: revision}
	command := &ticket.Ticket{Command: fleet.CommandID(fleet.RandomID()), Created: time.Now().UnixNano()}
	rollout := w.Rollout(w.t.Context(), command, mark.Values(), map[string][]string{document.Hooks: workingHooks.Values()})

	success := runcmd.Outcome{State: fleet.Success}
	testcheck.NoError(w.t, rollout.Hooks.Before(w.t.Context()))
	testcheck.NoError(w.t, rollout.Hooks.After(w.t.Context(), success))
	rollout.Done(success)

	w.crashedServices = func(context.Context, time.Duration, time.Duration) ([]string, error) {
		return []string{"shop.service"}, nil
	}
}

// The rollout is still in progress on other hosts, so they must not follow this one.
func TestCrashAfterAChangeHoldsTheClusterBack(t *testing.T) {
	inWorld(t, func(w *world) {
		w.assign(w.hooked("app", "1", workingHooks))
		w.expectStarted("the active version", "before", "1", "after", "health")

		w.rollOutCrashingChange("next")

		reported, err := w.drainState(t.Context(), nil)
		testcheck.NoError(t, err)
		if len(reported.Failures) != 1 || reported.Failures[0].Reason != "shop.service failed after the change" {
			t.Errorf("got the failures %+v, want the crash of shop.service", reported.Failures)
		}
	})
}

// A hold would also keep out the release that fixes the crash, so an active version does not cause one.
func TestCrashOfTheActiveVersionHoldsNothingBack(t *testing.T) {
	inWorld(t, func(w *world) {
		active := w.hooked("app", "1", workingHooks)
		w.assign(active)
		w.expectStarted("the active version", "before", "1", "after", "health")

		w.rollOutCrashingChange(active.Revision)

		w.expectDrain(fleet.SyncFailed, "shop.service failed after the change", "free")
	})
}

// Outside a cluster, no leader asks, so the host must look by itself.
func TestCrashIsReportedWithoutAnyoneAsking(t *testing.T) {
	inWorld(t, func(w *world) {
		active := w.hooked("app", "1", workingHooks)
		w.assign(active)
		w.expectStarted("the active version", "before", "1", "after", "health")
		w.rollOutCrashingChange(active.Revision)

		ctx, cancel := context.WithTimeout(w.t.Context(), crashPoll+time.Second)
		defer cancel()
		w.followCrashes(ctx)

		if row := w.Status()[0]; row.Status != string(fleet.SyncFailed) {
			w.t.Errorf("got the status %s (%s), want a failure", row.Status, row.Reason)
		}
	})
}
