package consensus

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/memnet"
	"fleet/node/lib/testcheck"
	"fleet/node/sim"
)

// TestNoQuorumIsReportedQuickly checks that, with two of three voters unreachable, a request
// fails with their names within ten seconds, or within its own shorter timeout.
func TestNoQuorumIsReportedQuickly(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 3, 0)
		defer f.StopAll()
		leader := f.AwaitLeader()
		for name := range f.Hosts {
			if name != leader {
				f.Net.Isolate(f.Hosts[name])
			}
		}
		time.Sleep(10 * time.Second)

		// A limit of 0 is the client's default.
		for _, limit := range []time.Duration{0, 5 * time.Second} {
			cred := f.Credential
			cred.Addresses = []string{f.Address(leader)}
			c, err := client.Open(t.Context(), cred, client.Options{Dial: f.OperatorHost.DialContext, Timeout: limit})
			testcheck.NoError(t, err)

			for what, ask := range map[string]func(context.Context) error{
				"a read":    func(ctx context.Context) error { return c.Call(ctx, "DescribeNodes", nil, nil) },
				"a command": func(context.Context) error { _, err := f.TrySend(c); return err },
			} {
				began := time.Now()
				err := ask(t.Context())
				took := time.Since(began)

				most := 10 * time.Second
				if limit > 0 {
					most = limit
				}
				if fleet.KindOf(err) != fleet.NoQuorum || !strings.Contains(err.Error(), "1 of 3 voters") {
					t.Errorf("%s with a limit of %s returned %v, want no quorum with 1 of 3 voters", what, limit, err)
				}
				if took > most {
					t.Errorf("%s with a limit of %s took %s, want at most %s", what, limit, took, most)
				}
				t.Logf("%s with a limit of %s: %s", what, limit, took)
			}
			c.Close()
		}

		f.Net.HealAll()
		f.AwaitLeader()
	})
}

// A partition leaves the leader and the operator on the minority side. That side neither reads nor
// writes, the majority elects a leader, and all states are equal after the partition heals.
func TestMinorityCommitsNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 3, 0)
		defer f.StopAll()
		leader := f.AwaitLeader()
		old := f.Nodes[leader].Voter()

		var others []*memnet.Host
		for name, h := range f.Hosts {
			if name != leader {
				others = append(others, h)
			}
		}
		f.Net.Partition([]*memnet.Host{f.Hosts[leader], f.OperatorHost}, others)
		time.Sleep(5 * time.Second)

		if _, err := old.StateWriter.Read(t.Context(), false); fleet.KindOf(err) != fleet.NoQuorum {
			t.Errorf("a read on the minority side: %v, want no quorum", err)
		}
		now := f.AwaitLeaderOtherThan(leader)
		if _, err := f.Nodes[now].Voter().StateWriter.Read(t.Context(), false); err != nil {
			t.Errorf("a read on the majority side: %v, want success", err)
		}
		c := f.Client() // reaches only the old leader
		_, err := f.TrySend(c)
		if fleet.KindOf(err) != fleet.NoQuorum {
			t.Errorf("a command on the minority side: %v, want no quorum", err)
		}
		c.Close()

		f.Net.HealAll()
		time.Sleep(10 * time.Second)
		var hashes []string
		for name, n := range f.Nodes {
			if _, err := n.Voter().StateWriter.Read(t.Context(), false); err != nil {
				t.Errorf("a read on %s after the partition healed: %v, want success", name, err)
			}
			hashes = append(hashes, n.RaftMember().FSM.Hash().String())
		}
		for _, h := range hashes[1:] {
			if h != hashes[0] {
				t.Errorf("the states have the hashes %v after the partition healed, want them equal", hashes)
			}
		}
	})
}
