package inventorydb

import (
	"context"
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
func startFollower(t *testing.T) (leader, follower *quorumHost, leaderDB, followerDB *DB) {
	leader, follower = newQuorumHost(t), newQuorumHost(t)
	leader.id = "mi-00000000000000001"
	leader.leader, follower.leader = leader.id, leader.id
	leader.enrol(t, "web1", nil)
	leaderDB, _ = leader.start(t)
	leader.packages(t, leaderDB, "web1", "bash=1")

	net := &rpctest.Net{}
	net.Serve(t, follower.leader, leaderDB.Answer)
	follower.rpc = net.Client(t, identity.Peer{Role: fleet.RoleQuorum, Node: "mi-00000000000000002"})

	for _, voter := range []*quorumHost{leader, follower} {
		tx := voter.store.Write()
		tx.SetFeatures(entry.MaxLevel, 0)
		tx.Commit()
	}
	followerDB, _ = follower.start(t)
	synctest.Wait()
	return leader, follower, leaderDB, followerDB
}

// copyHost puts web1 into the follower's log.
func copyHost(leader, follower *quorumHost) {
	tx := follower.store.Write()
	tx.PutNode(leader.store.NodesByName("web1")[0])
	tx.Commit()
}

func TestQueryOnAFollowerSeesTheLeadersReports(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		leader, follower, _, db := startFollower(t)
		copyHost(leader, follower)

		follower.want(t, db, versions, "", "web1 1")
	})
}

func TestQuerySeesTheReportThatTheLeaderIsFetching(t *testing.T) {
	for _, asked := range []string{"leader", "follower"} {
		t.Run(asked, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				leader, follower, leaderDB, followerDB := startFollower(t)
				copyHost(leader, follower)
				leaderDB.AwaitFetches = func(context.Context) { leader.packages(t, leaderDB, "web1", "bash=2") }

				if asked == "leader" {
					leader.want(t, leaderDB, versions, "", "web1 2")
				} else {
					follower.want(t, followerDB, versions, "", "web1 2")
				}
			})
		})
	}
}

func TestSlowHostDoesNotHideTheOtherReports(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		leader, follower, leaderDB, followerDB := startFollower(t)
		copyHost(leader, follower)
		leaderDB.AwaitFetches = func(ctx context.Context) { <-ctx.Done() }

		began := time.Now()
		follower.want(t, followerDB, versions, "", "web1 1")
		leader.packages(t, leaderDB, "web1", "bash=2")
		follower.want(t, followerDB, versions, "", "web1 2")

		if took := time.Since(began); took >= 2*fetchTime {
			t.Errorf("two queries took %v, want only the first to wait for the slow host", took)
		}
	})
}

func TestFollowerThatCannotCatchUpDelaysOneQuery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, follower, _, db := startFollower(t)

		began := time.Now()
		for range 3 {
			follower.want(t, db, versions, "", "")
		}

		if took := time.Since(began); took != catchUpTime {
			t.Errorf("three queries took %v, want %v", took, catchUpTime)
		}
	})
}
