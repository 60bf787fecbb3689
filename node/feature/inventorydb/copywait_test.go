package inventorydb

import (
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc/rpctest"
	"fleet/raftfsm/entry"
)

// startFollower starts a leader that has a report of web1, and a follower whose log lacks that host.
// The follower's first copy therefore fails, and it pauses.
func startFollower(t *testing.T) (leader, follower *quorumHost, followerDB *DB) {
	leader, follower = newQuorumHost(t), newQuorumHost(t)
	leader.enrol(t, "web1", nil)
	leaderDB, _ := leader.start(t)
	leader.packages(t, leaderDB, "web1", "bash=1")

	net := &rpctest.Net{}
	follower.leader = "mi-00000000000000001"
	net.Serve(t, follower.leader, leaderDB.Answer)
	follower.rpc = net.Client(t, identity.Peer{Role: fleet.RoleQuorum, Node: "mi-00000000000000002"})

	tx := follower.store.Write()
	tx.SetFeatures(entry.Level8, 0)
	tx.Commit()
	followerDB, _ = follower.start(t)
	synctest.Wait()
	return leader, follower, followerDB
}

func TestQueryOnAFollowerSeesTheLeadersReports(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		leader, follower, db := startFollower(t)
		tx := follower.store.Write()
		tx.PutNode(leader.store.NodesByName("web1")[0])
		tx.Commit()

		follower.want(t, db, versions, "", "web1 1")
	})
}

func TestFollowerThatCannotCatchUpDelaysOneQuery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, follower, db := startFollower(t)

		began := time.Now()
		for range 3 {
			follower.want(t, db, versions, "", "")
		}

		if took := time.Since(began); took != catchUpTime {
			t.Errorf("three queries took %v, want %v", took, catchUpTime)
		}
	})
}
