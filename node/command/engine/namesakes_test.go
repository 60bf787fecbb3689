package engine

import (
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/raftfsm/state"
)

// allExceptA selects all hosts but a, which its author wrote as text.
func allExceptA(text string) targets {
	return targets{{All: true, Exclude: []string{text}, ExcludeIds: []fleet.NodeID{nodeID("a")}}}
}

// A window excludes a host, which then leaves and joins again under its name.
func TestWindowExcludesANamesake(t *testing.T) {
	for name, c := range map[string]struct {
		written, want string
	}{
		"excluded by name": {"a", "Success: t1[bcv] Success"},
		"excluded by ID":   {string(nodeID("a")), "Success: t1[abcv] Success"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			w.put("ada", task{Targets: allExceptA(c.written)})

			w.rejoin("a")
			w.tick(time.Hour)
			w.succeed()

			w.want(c.want)
		})
	}
}

// An excluded host is reimaged, and joins again before its old record is removed.
func TestWindowExcludesAReimagedHost(t *testing.T) {
	w := newWorld(t)
	w.put("ada", task{Targets: allExceptA("a")})
	w.write(func(txn *state.Txn) { txn.PutNode(&fleet.Node{ID: nodeID("d"), Name: "a", Key: key("d").Public()}) })

	w.tick(time.Hour)

	w.want("InProgress: t1[bcv] InProgress")
}

// An association excludes host a, which joins again with the ID of d. It must not be assigned to it.
func TestAssociationExcludesANamesake(t *testing.T) {
	w := newWorld(t)
	w.associate("ada", desired{Targets: allExceptA("a")})
	w.pass()

	w.rejoin("a")

	w.wantKept("b1 c1 v1")
}
