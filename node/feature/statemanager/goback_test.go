package statemanager

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/command/runcmd"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/node/spec/association"
	"fleet/node/trust/ticket"
)

// runFailedRollout gives the host an association, and a rollout of its next version that ends in a state
// here, and fails as a whole.
func (w *world) runFailedRollout(state fleet.InvocationState) {
	a := w.yearly("app", association.Job{Document: []byte("1")})
	w.assign(a)
	w.expectStarted("at first", "1")

	mark := association.Mark{Name: "app", Version: 2, Revision: "2"}
	command := &ticket.Ticket{Command: fleet.CommandID(fleet.RandomID()), Created: time.Now().UnixNano(), Epoch: 1}
	w.Rollout(w.t.Context(), command, mark.Values(), nil).Done(runcmd.Outcome{State: state})

	a.Settled = time.Now().UnixNano()
	w.assign(a)
}

// A host on which the rollout succeeded goes back only when the leader has a slot, and then returns it.
func TestWorkingHostWaitsToGoBack(t *testing.T) {
	inWorld(t, func(w *world) {
		w.with(func() { w.slotWait = "app4 is not back yet" })
		w.runFailedRollout(fleet.Success)
		w.expectStarted("without a slot")
		if got, want := w.Status()[0].Reason, "the host is waiting to undo a change that was not activated: app4 is not back yet"; got != want {
			t.Errorf("the reason is %q, want %q", got, want)
		}

		w.with(func() { w.slotWait = "" })
		time.Sleep(time.Minute)

		w.expectStarted("with a slot", "1")
		w.with(func() {
			if last := w.slotRequests[len(w.slotRequests)-1]; !last.Done {
				t.Errorf("the last request is %+v, want one that returns the slot", last)
			}
		})
	})
}

// A voter that claims to lack the method must not be able to send all hosts back at once.
func TestUnknownMethodIsNoSlot(t *testing.T) {
	inWorld(t, func(w *world) {
		w.with(func() { w.slotError = fleet.Errorf(fleet.NotFound, `no method "GoBack"`).Because(fleet.UnknownMethod) })

		w.runFailedRollout(fleet.Success)
		time.Sleep(time.Minute)

		w.expectStarted("without a slot")

		w.with(func() { w.slotError = nil })
		time.Sleep(time.Minute)

		w.expectStarted("with a slot", "1")
	})
}

// The host on which the rollout failed does not wait, but tells the leader that it is out of service.
func TestBrokenHostGoesBackAtOnce(t *testing.T) {
	inWorld(t, func(w *world) {
		w.with(func() { w.slotWait = "app4 is not back yet" })

		w.runFailedRollout(fleet.Failed)

		w.expectStarted("without a slot", "1")
		w.with(func() {
			if len(w.slotRequests) == 0 || !w.slotRequests[0].Holding {
				t.Errorf("the requests are %+v, want the first to claim a slot", w.slotRequests)
			}
		})
	})
}

// A leader with one slot gives it to one host at a time.
func TestSlotTable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var table slotTable
		want := func(when string, host fleet.NodeID, req rpc.GoBackRequest, answer string) {
			t.Helper()
			granted, holders, err := table.update(host, &req, 1)
			testcheck.NoError(t, err)
			if got := fmt.Sprint(granted, holders); got != answer {
				t.Errorf("%s: %s got %s, want %s", when, host, got, answer)
			}
		}
		ask, hold, done := rpc.GoBackRequest{}, rpc.GoBackRequest{Holding: true}, rpc.GoBackRequest{Done: true}

		// A new leader first hears from the host that had a slot of the last one.
		table.reset(time.Now())
		want("under a new leader", "b", ask, "false []")
		want("under a new leader", "a", hold, "true []")
		time.Sleep(slotLearning)
		want("beside a holder", "b", ask, "false [a]")

		want("at the end", "a", done, "true []")
		want("after the holder", "b", ask, "true []")
		want("beside the next holder", "c", ask, "false [b]")

		time.Sleep(slotLifetime)
		want("after that holder has died", "c", ask, "true []")
	})
}
