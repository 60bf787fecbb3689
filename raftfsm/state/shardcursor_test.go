package state

import (
	"maps"
	"testing"

	"fleet/node/fleet"
)

// A cursor yields only the shards that changed since it last advanced.
func TestShardCursor(t *testing.T) {
	s := New()
	c := &fleet.Command{ID: "c", Targets: make([]fleet.NodeID, fleet.ShardSize+1)}
	var cursor ShardCursor
	check := func(name string, want map[uint32]int) {
		t.Helper()
		got := map[uint32]int{}
		for n, rows := range cursor.Advance(s.View, s.Command(c.ID)) {
			got[n] = len(rows)
		}
		if !maps.Equal(got, want) {
			t.Errorf("%s: rows by shard are %v, want %v", name, got, want)
		}
	}

	write(s, func(txn *Txn) { txn.PutCommand(c) })
	check("new", map[uint32]int{0: fleet.ShardSize, 1: 1})
	check("unchanged", nil)

	for _, name := range []string{"first change", "second change"} {
		write(s, func(txn *Txn) { txn.PutShard(&Shard{Command: c.ID, N: 1, Rows: make([]fleet.Invocation, 1)}) })
		check(name, map[uint32]int{1: 1})
		check("after the "+name, nil)
	}

	write(s, func(txn *Txn) {
		txn.DeleteRows(c)
		txn.PutCommand(&fleet.Command{ID: c.ID, Targets: c.Targets, History: new(fleet.History)})
	})
	check("archived", map[uint32]int{0: 0, 1: 0})
}

func TestClusterMembersFollowTheLabel(t *testing.T) {
	s := New()
	for _, label := range []string{"db", "db2", ""} {
		node := &fleet.Node{ID: "a", Labels: map[string]string{fleet.ClusterLabel: label}}
		write(s, func(txn *Txn) { txn.PutNode(node) })
		for _, cluster := range []string{"db", "db2"} {
			if isMember := len(s.ClusterMembers(cluster)) > 0; isMember != (label == cluster) {
				t.Errorf("with the label %q, membership of %s is %v", label, cluster, isMember)
			}
		}
	}
}
