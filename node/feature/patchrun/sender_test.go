package patchrun

import (
	"testing"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/wire"
)

func TestStillPermitted(t *testing.T) {
	const now = 100
	for name, c := range map[string]struct {
		change    func(*fleet.Operator)
		parameter string
		want      bool
	}{
		"unchanged":               {func(*fleet.Operator) {}, "After", true},
		"expired":                 {func(o *fleet.Operator) { o.Until = now }, "After", false},
		"a namesake":              {func(o *fleet.Operator) { o.Keys = []fleet.PublicKey{{1}} }, "After", false},
		"a patcher, with a hook":  {func(o *fleet.Operator) { o.Roles = []string{"patcher"} }, "After", false},
		"a patcher, without hook": {func(o *fleet.Operator) { o.Roles = []string{"patcher"} }, "Format", true},
	} {
		command := installation("first", 10, "")
		command.Document = fleet.Sum(document.BuiltinVersions(command.DocumentName)[0])
		command.Parameters = wire.MustMarshal(wire.StringMap{c.parameter: {"x"}})
		txn := newTeams(t, command)

		sender := *txn.Operator("ada")
		c.change(&sender)
		txn.PutOperator(&sender)
		if got := StillPermitted(txn.View, command, "web1", now); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
