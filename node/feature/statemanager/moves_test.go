package statemanager

import (
	"fmt"
	"testing"
	"time"

	"fleet/node/lib/hosttemplate"
	"fleet/node/spec/association"
)

// listAddresses assigns a job that lists the hosts app0, app1 and so on, at these addresses.
func (w *world) listAddresses(addresses ...string) {
	var group hosttemplate.Group
	for i, address := range addresses {
		group.Members = append(group.Members, hosttemplate.Member{Name: fmt.Sprint("app", i), Address: address})
	}
	w.assign(w.yearly("lb", association.Job{Document: []byte("1"), Groups: []hosttemplate.Group{group}}))
}

// A host that keeps changing its address causes one run at once, and then one after each pause.
func TestRepeatedMovesAreDamped(t *testing.T) {
	inWorld(t, func(w *world) {
		w.listAddresses("10.0.0.1")
		w.expectStarted("at first", "1")

		w.listAddresses("10.0.0.2")
		w.expectStarted("after one move", "1")

		w.listAddresses("10.0.0.3")
		w.listAddresses("10.0.0.4")
		w.listAddresses("10.0.0.5")
		w.expectStarted("after more moves")

		time.Sleep(5 * time.Minute)
		w.expectStarted("after the pause", "1")

		time.Sleep(time.Hour)
		w.listAddresses("10.0.0.6")
		w.listAddresses("10.0.0.7")
		w.expectStarted("after two moves that follow a quiet hour", "1")
	})
}

// A host that keeps changing its address delays neither another host's move nor a change of the list.
func TestDampingSparesOtherChanges(t *testing.T) {
	inWorld(t, func(w *world) {
		w.listAddresses("10.0.0.1", "10.0.1.1")
		w.listAddresses("10.0.0.2", "10.0.1.1")
		w.listAddresses("10.0.0.3", "10.0.1.1")
		w.expectStarted("at first, and after one move", "1", "1")

		w.listAddresses("10.0.0.4", "10.0.1.2")
		w.expectStarted("after another host's move", "1")

		w.listAddresses("10.0.0.5")
		w.expectStarted("after a host has left", "1")
	})
}
