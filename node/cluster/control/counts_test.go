package control

import (
	"fmt"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

func TestOneRequestCannotExceedACountLimit(t *testing.T) {
	for typ, limit := range countLimits {
		var items []entry.DefineItemV1
		for i := range limit.most + 1 {
			items = append(items, entry.DefineItemV1{Name: fmt.Sprint("d", i)})
		}
		empty := state.New().View
		testcheck.NoError(t, checkCount(empty, typ, items[1:]))
		if err := checkCount(empty, typ, items); fleet.KindOf(err) != fleet.TooLarge {
			t.Errorf("%d %s: %v", len(items), limit.noun, err)
		}
		items[0].Remove = true
		testcheck.NoError(t, checkCount(empty, typ, items))
	}
}
