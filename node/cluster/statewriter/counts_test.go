package statewriter

import (
	"fmt"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/definition"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// The limit of each type of definition also counts the items of the same request, except removals.
func TestOneRequestCannotExceedACountLimit(t *testing.T) {
	for _, limit := range definition.Types {
		if limit.Max == 0 {
			continue
		}
		var items []entry.DefineItemV1
		for i := range limit.Max + 1 {
			items = append(items, entry.DefineItemV1{Name: fmt.Sprint("d", i)})
		}

		empty := state.New().View
		testcheck.NoError(t, checkCount(empty, limit, items[1:]))
		if err := checkCount(empty, limit, items); fleet.KindOf(err) != fleet.TooLarge {
			t.Errorf("%d %s: got %v, want TooLarge", len(items), limit.Plural(), err)
		}

		items[0].Remove = true
		testcheck.NoError(t, checkCount(empty, limit, items))
	}
}
