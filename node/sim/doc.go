// Package sim runs a fleet of complete hosts in virtual time, for the suites in node/systemtest.
//
// TLS, enrollment, Raft, gossip and the files on disk are real. The network is in memory
// (node/lib/memnet), time is that of testing/synctest, and a command's process is a fake that only
// sleeps. A test can therefore wait for minutes at little cost, and knows exactly what ran where.
//
// A test states its scenario, builds a fleet, disturbs it, and checks the outcome:
//
//	// A command that is running when the leader crashes still succeeds everywhere.
//	func TestCommandOutlivesTheLeader(t *testing.T) {
//		t.Parallel()
//		sim.Run(t, 3, 2, sim.Options{}, func(f *sim.Fleet) {
//			c := f.Client()
//			defer c.Close()
//			id := f.SendAndAwaitRunning(c, "n4", "n5")
//
//			f.Crash(f.AwaitLeader())
//
//			if got := f.CheckInvariants(id)[fleet.Success]; got < 4 {
//				f.T.Errorf("%d hosts succeeded, want the 4 that stayed up", got)
//			}
//		})
//	}
//
// The hosts are called n1, n2 and so on, and the first ones are the voters. Methods take these names.
//
// A method stops the test if it cannot do its job, unless its name starts with Try: then it returns
// the error. A method whose name starts with Await waits in virtual time, up to a limit.
//
// Prefer the API (Fleet.Call, Fleet.Client) to a host's services (Fleet.Nodes), because it is what
// users see. A helper belongs here only if it needs the simulation's private state, or if several
// suites use it.
//
// Set FLEET_TEST_LOG=1 to see the logs of all hosts, and FLEET_SEED to repeat a random schedule.
package sim
