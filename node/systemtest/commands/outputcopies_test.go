package commands

import (
	"bytes"
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node"
	"fleet/node/command/outputcopy"
	"fleet/node/command/receiver"
	"fleet/node/command/runcmd"
	"fleet/node/fleet"
	"fleet/node/lib/failpoint"
	"fleet/node/lib/testcheck"
	"fleet/node/sim"
	"fleet/node/spec/warning"
	"fleet/node/system/process"
)

// newVerboseFleet returns a simulation with three voters and a host, n4, whose output is too
// large to fit in the result details.
func newVerboseFleet(t *testing.T) *sim.Fleet {
	f := sim.New(t, 3, 1)
	f.Configure = func(name string, c *node.Config) {
		start := c.Starter
		c.Starter = func(ctx context.Context, spec process.Spec) (process.Exit, error) {
			if name == "n4" {
				if _, err := spec.Stdout.Write(bytes.Repeat([]byte(receiver.CommandOf(spec.Env)), 1000)); err != nil {
					return process.Exit{}, err
				}
			}
			return start(ctx, spec)
		}
	}

	// The configuration applies at the next start.
	f.Crash("n4")
	f.Start("n4")
	f.AwaitReady("n4")
	time.Sleep(time.Minute) // wait for elections to settle after the quorum change
	return f
}

// holdersOf are the voters that have a blob.
func holdersOf(f *sim.Fleet, d fleet.Digest) (names []string) {
	for name, n := range f.Running() {
		if name != "n4" && n.Blobs().Has(d) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// outputsOf returns the digests of the details and outputs of a command on n4.
func outputsOf(f *sim.Fleet, id fleet.CommandID) []fleet.Digest {
	f.T.Helper()
	row := f.Invocation(id, "n4")
	detail, err := f.Nodes["n4"].Blobs().Bytes(row.Detail, runcmd.MaxDetail)
	if err != nil {
		f.T.Fatalf("n4 is %s, and reading its details failed: %v", row.State, err)
	}

	d, err := runcmd.ParseDetail(detail)
	testcheck.NoError(f.T, err)
	all := append(d.Blobs(), row.Detail)
	if len(all) != 2 {
		f.T.Fatalf("got %d blobs of output for a command that printed 36 kB, want 1", len(all)-1)
	}
	return all
}

// TestOutputIsOnTwoVoters checks that output and details are on two voters by the time a
// result is acknowledged, even if one voter is down or the leader dies between commit and
// acknowledgment.
func TestOutputIsOnTwoVoters(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	for name, disturb := range map[string]func(f *sim.Fleet, leader string) (leaderDies bool){
		"all voters": func(*sim.Fleet, string) bool { return false },
		"a follower is down": func(f *sim.Fleet, leader string) bool {
			for _, name := range []string{"n1", "n2"} {
				if name != leader {
					f.Hosts[name].Down()
					break
				}
			}
			return false
		},
		"the leader dies before it answers": func(*sim.Fleet, string) bool { return true },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newVerboseFleet(t)
				defer f.StopAll()
				leader := f.AwaitLeader()
				dies := disturb(f, leader)
				c := f.Client()
				defer c.Close()

				// Count the copies at the moment when n4 gets the acknowledgment.
				heard := make(chan int, 1) // how many blobs n4 had
				f.OnFailpoint(func(name string, p failpoint.Point, _ fleet.CommandID) {
					if name == leader && p == failpoint.Decided && dies {
						if err := f.TryKill(f.Running()[leader], leader, false); err != nil {
							f.T.Error(err)
						}
					}
					if name != "n4" || p != failpoint.Acknowledge {
						return
					}

					refs := f.Running()["n4"].Blobs().List()
					for _, ref := range refs {
						holders := holdersOf(f, ref.Digest)
						if dies {
							holders = slices.DeleteFunc(holders, func(n string) bool { return n == leader })
						}
						if len(holders) < 2 {
							t.Errorf("blob %s is on %v, want two living voters", ref.Digest, holders)
						}
					}
					heard <- len(refs)
				})

				f.Send(c)
				if n := <-heard; n != 2 {
					t.Errorf("n4 has %d blobs, want 2: the details and the output", n)
				}

				f.OnFailpoint(nil)
				for name, n := range f.Running() {
					m := n.Voter()
					if m == nil || (dies && name == leader) {
						continue
					}
					if warnings := sim.QuorumPart[*outputcopy.Replicator](m).Warnings(); len(warnings) > 0 {
						t.Errorf("%s warns %v, want no warning", name, warnings)
					}
				}
				if dies {
					f.Reap(leader)
				}
			})
		})
	}
}

// TestOutputOnOneVoter checks that results are still committed and acknowledged if no other
// voter accepts a copy. Status must warn, and the copies must be made later.
func TestOutputOnOneVoter(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newVerboseFleet(t)
		defer f.StopAll()
		leader := f.AwaitLeader()

		// Restart the followers without room for copies.
		withRoom := f.Configure
		f.Configure = func(name string, c *node.Config) {
			withRoom(name, c)
			c.DiskBudget = 1
		}
		var others []string
		for _, name := range []string{"n1", "n2", "n3"} {
			if name != leader {
				others = append(others, name)
				f.Crash(name)
				f.Start(name)
				f.AwaitReady(name)
			}
		}
		time.Sleep(time.Minute)
		for now := f.AwaitLeader(); now != leader; now = f.AwaitLeader() { // a restarted voter may trigger an election
			f.Nodes[now].Voter().HandOver(t.Context())
			time.Sleep(time.Second)
		}

		c := f.Client()
		defer c.Close()
		id := f.Send(c)
		began := time.Now()
		f.Await(10*time.Minute, "n4 has heard that its result is decided", func() bool {
			return slices.Contains(f.FailpointsReached(id, "n4"), failpoint.Acknowledge)
		})
		if took := time.Since(began); took > time.Minute {
			t.Errorf("n4 got the acknowledgment after %s, want at most 1m", took)
		}

		warned := func() bool {
			return slices.ContainsFunc(f.Nodes[leader].StatusReport.HostWarnings(), func(w fleet.Warning) bool {
				return w.Code == warning.OutputOnOneVoter.Code
			})
		}
		if !warned() {
			t.Errorf("%s does not warn, want %s", leader, warning.OutputOnOneVoter.Code)
		}

		// One follower gets room again.
		f.Configure = withRoom
		f.Crash(others[0])
		f.Start(others[0])
		f.AwaitReady(others[0])
		f.Await(10*time.Minute, "the copies are made", func() bool { return !warned() })
		for _, d := range outputsOf(f, id) {
			if holders := holdersOf(f, d); len(holders) != 2 {
				t.Errorf("blob %s is on %v, want two voters", d, holders)
			}
		}
	})
}
