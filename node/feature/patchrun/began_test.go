package patchrun

import (
	"testing"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
)

func TestRoleHolderContinuesOnlyAnnouncedWork(t *testing.T) {
	first := installation("first", 10, "", "later-hosts web1 web2 web3")
	first.Targets = []fleet.NodeID{"web1"}
	second := installation("second", 20, "patch (run first)")
	second.Targets = []fleet.NodeID{"web2"}
	third := installation("third", 30, "patch (run first)")

	txn := newTeams(t, third)
	txn.PutCommand(first)
	txn.PutCommand(second)

	cases := []struct {
		name string
		host fleet.NodeID
		want int64
	}{
		{"a canary, again", "web1", 30},
		{"a later host, again", "web2", 30},
		{"a later host", "web3", 10},
		{"a host that the run did not announce", "web4", 30},
	}
	for _, c := range cases {
		if got := StartStamp(txn.View, third, c.host); got != c.want {
			t.Errorf("%s: the run began at %d, want %d", c.name, got, c.want)
		}
	}

	// An administrator can name any snapshot, and their run can be too large to list its hosts.
	admin := *txn.Operator("ada")
	admin.Roles = nil
	admin.May = []string{entry.AllOperations}
	txn.PutOperator(&admin)
	if got := StartStamp(txn.View, third, "web4"); got != 10 {
		t.Errorf("an administrator's run began at %d, want 10", got)
	}
}
