package node

import (
	"bytes"
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/command/outputcopy"
	"fleet/node/command/receiver"
	"fleet/node/command/runcmd"
	"fleet/node/fleet"
	"fleet/node/lib/failpoint"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/warning"
	"fleet/node/system/process"
)

// newVerboseFleet returns a simulation with three voters and a host, n4, whose output is too
// large to fit in the result details.
func newVerboseFleet(t *testing.T) *simulation {
	b := newSimulation(t, 3, 1)
	b.config = func(name string, c *Config) {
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
	b.crash("n4")
	b.start("n4")
	b.ready("n4")
	time.Sleep(time.Minute) // wait for elections to settle after the quorum change
	return b
}

// holders are the voters that have a blob.
func (b *simulation) holders(d fleet.Digest) (names []string) {
	for name, n := range b.running() {
		if name != "n4" && n.space.Blobs.Has(d) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// outputs returns the digests of the details and outputs of a command on n4.
func (b *simulation) outputs(id fleet.CommandID) []fleet.Digest {
	b.t.Helper()
	row := b.row(id, "n4")
	detail, err := b.nodes["n4"].space.Blobs.Bytes(row.Detail, runcmd.MaxDetail)
	if err != nil {
		b.t.Fatalf("%s: %v", row.State, err)
	}
	d, err := runcmd.ParseDetail(detail)
	if err != nil {
		b.t.Fatal(err)
	}
	all := append(d.Blobs(), row.Detail)
	if len(all) != 2 {
		b.t.Fatalf("%d blobs of a command that printed 36 kB", len(all)-1)
	}
	return all
}

// TestOutputIsOnTwoVoters checks that output and details are on two voters by the time a
// result is acknowledged, even if one voter is down or the leader dies between commit and
// acknowledgment.
func TestOutputIsOnTwoVoters(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	for name, disturb := range map[string]func(b *simulation, leader string) (leaderDies bool){
		"all voters": func(*simulation, string) bool { return false },
		"a follower is down": func(b *simulation, leader string) bool {
			for _, name := range []string{"n1", "n2"} {
				if name != leader {
					b.hosts[name].Down()
					break
				}
			}
			return false
		},
		"the leader dies before it answers": func(*simulation, string) bool { return true },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := newVerboseFleet(t)
				defer b.stopAll()
				leader := b.awaitLeader("")
				dies := disturb(b, leader)
				c := b.client()
				defer c.Close()
				heard := make(chan int, 1) // how many outputs there were
				b.onFailpoint(func(name string, p failpoint.Point, _ fleet.CommandID) {
					if name == leader && p == failpoint.Decided && dies {
						if err := b.killNow(b.running()[leader], leader, false); err != nil {
							b.t.Error(err)
						}
					}
					if name != "n4" || p != failpoint.Acknowledge {
						return
					}
					refs := b.running()["n4"].space.Blobs.List()
					for _, ref := range refs {
						holders := b.holders(ref.Digest)
						if dies {
							holders = slices.DeleteFunc(holders, func(n string) bool { return n == leader })
						}
						if len(holders) < 2 {
							t.Errorf("blob %s is on %v", ref.Digest, holders)
						}
					}
					heard <- len(refs)
				})
				b.mustSend(c)
				if n := <-heard; n != 2 {
					t.Errorf("%d blobs of a command that printed 36 kB", n)
				}
				b.onFailpoint(nil)
				for name, n := range b.running() {
					if m := n.voter.Load(); m != nil && len(quorumPart[*outputcopy.Replicator](m).Warnings()) > 0 && !(dies && name == leader) {
						t.Errorf("%s warns: %v", name, quorumPart[*outputcopy.Replicator](m).Warnings())
					}
				}
				if dies {
					b.reap(leader)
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
		b := newVerboseFleet(t)
		defer b.stopAll()
		leader := b.awaitLeader("")
		talk := b.config
		b.config = func(name string, c *Config) {
			talk(name, c)
			c.DiskBudget = 1
		}
		var others []string
		for _, name := range []string{"n1", "n2", "n3"} {
			if name != leader {
				others = append(others, name)
				b.crash(name)
				b.start(name)
				b.ready(name)
			}
		}
		time.Sleep(time.Minute)
		for now := b.awaitLeader(""); now != leader; now = b.awaitLeader("") { // a restarted voter may trigger an election
			b.nodes[now].voter.Load().HandOver(t.Context())
			time.Sleep(time.Second)
		}
		c := b.client()
		defer c.Close()
		id := b.mustSend(c)
		began := time.Now()
		b.until("n4 has heard that its result is decided", func() bool { return slices.Contains(b.reached(id, "n4"), failpoint.Acknowledge) })
		if took := time.Since(began); took > time.Minute {
			t.Errorf("n4 got the acknowledgment after %s", took)
		}
		warned := func() bool {
			return slices.ContainsFunc(b.nodes[leader].statusReport.HostWarnings(), func(w fleet.Warning) bool { return w.Code == warning.OutputOnOneVoter.Code })
		}
		if !warned() {
			t.Errorf("%s does not warn that it has the only copy of the output", leader)
		}
		b.config = talk
		b.crash(others[0])
		b.start(others[0])
		b.ready(others[0])
		b.until("the copies are made", func() bool { return !warned() })
		for _, d := range b.outputs(id) {
			if holders := b.holders(d); len(holders) != 2 {
				t.Errorf("blob %s is on %v", d, holders)
			}
		}
	})
}
