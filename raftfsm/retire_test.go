package raftfsm

import (
	"fmt"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
)

// Commands and their data are deleted 30 days after they finish. Open commands are never
// deleted, and a snapshot cannot bring a deleted one back.
func TestRetire(t *testing.T) {
	w := newWorld(t)
	w.hosts(2)
	w.must(w.send(1, nil))
	w.must(w.send(2, func(r *entry.SendCommandV1) { r.TimeoutSeconds = entry.MaxDeliverySeconds }))
	w.must(w.cancel(1))
	w.now += 3 * 3600 * second
	w.must(&entry.Expire{Stamp: w.now, Command: w.command(1).ID, Attempt: 1})
	ended := w.command(1)
	if ended.Open() {
		t.Fatal("the first command has not ended")
	}
	before := snapshotOf(t, w.fsm)

	retire := func(want int) {
		t.Helper()
		if got := w.must(&entry.Retire{Stamp: w.now}); got != want {
			t.Errorf("%v commands were retired, want %d", got, want)
		}
	}

	// Command 1 is kept until the last nanosecond.
	w.now = ended.Ended + int64(entry.KeptFor) - 1
	retire(0)
	w.now++
	if a := w.fsm.Try(&entry.Retire{Stamp: w.now}); a.Value != 1 || w.fsm.Store().Command(ended.ID) == nil {
		t.Errorf("Try = %+v, want one command counted and none deleted", a)
	}
	retire(1)

	// Its data goes with it, except the document, which command 2 shares.
	store := w.fsm.Store()
	wantSame(t, "command", store.Command(ended.ID), nil)
	wantSame(t, "shards", len(store.Shards()), 0)
	wantSame(t, "signed request", store.Request(entry.KindSendCommand, string(ended.ID)), nil)
	for _, r := range store.Requests() {
		if r.Kind == entry.KindCancelCommand {
			t.Error("the command's cancel request is still stored")
		}
	}
	if store.Content(ended.Document) == nil {
		t.Error("the document was deleted, although an open command uses it")
	}

	w.now = w.command(2).Expires + int64(entry.KeptFor)
	retire(0) // an open command is kept regardless of age
	w.must(&entry.Expire{Stamp: w.now, Command: w.command(2).ID, Attempt: 1})
	w.now += int64(entry.KeptFor)
	retire(1)
	if got := store.Contents(); len(got) != 0 {
		t.Errorf("%d documents are left, want none", len(got))
	}

	if _, err := restore(snapshotOf(t, w.fsm)); err != nil {
		t.Errorf("got %v, want the replica's own snapshot accepted", err)
	}
	if err := restoreInto(w.fsm, before); err == nil {
		t.Error("a snapshot brought a command back")
	}
}

// Above the retention limits, the oldest commands are deleted first, but none that finished
// within the last hour.
func TestRetiredBounds(t *testing.T) {
	hour := int64(time.Hour)
	var all []*fleet.Command // newest first
	for i := range entry.KeptCommands + 500 {
		all = append(all, &fleet.Command{ID: fleet.CommandID(fmt.Sprint(i)), Created: 1000 * hour, Ended: 1000*hour - int64(i), Targets: make([]fleet.NodeID, 1)})
	}
	if got := commandsToRetire(all, 1000*hour); len(got) != 0 {
		t.Errorf("%d commands that ended within the hour go", len(got))
	}
	got := commandsToRetire(all, 1001*hour)
	if len(got) != entry.MaxRetired || got[0] != all[len(all)-1] {
		t.Errorf("%d commands go, want %d beginning with the oldest", len(got), entry.MaxRetired)
	}
	if got := commandsToRetire(all[:entry.KeptCommands+3], 1001*hour); len(got) != 3 {
		t.Errorf("%d commands go of 3 too many", len(got))
	}
	many := all[:100]
	for _, c := range many {
		c.Targets = make([]fleet.NodeID, entry.KeptTargets/50)
	}
	if got := commandsToRetire(many, 1001*hour); len(got) != 50 {
		t.Errorf("%d commands go, want 50 for the others' targets to fit", len(got))
	}
}
