package consensus

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/sim"
	"fleet/node/transport"
)

// TestVoterWithADamagedStore checks that a voter with a corrupt store stops voting, reports it
// in local and fleet status, and keeps running commands as an agent while the others maintain
// the quorum.
func TestVoterWithADamagedStore(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	for _, damage := range []struct {
		name string
		do   func(t *testing.T, store string)
		says string
	}{
		{"no store", func(t *testing.T, store string) {
			testcheck.NoError(t, os.RemoveAll(store))
		}, "there is no quorum store"},
		{"raft.db of no bytes", func(t *testing.T, store string) {
			testcheck.NoError(t, os.Truncate(filepath.Join(store, "raft.db"), 0))
		}, "empty"},
		{"a bit of an entry", func(t *testing.T, store string) {
			path := filepath.Join(store, "raft.db")
			b, err := os.ReadFile(path)
			testcheck.NoError(t, err)
			at := bytes.Index(b, []byte("AWS-RunShellScript")) // part of a request stored in the log
			if at < 0 {
				t.Fatal("raft.db does not contain AWS-RunShellScript, want the command in the log")
			}
			for ; at >= 0; at = bytes.Index(b, []byte("AWS-RunShellScript")) { // include free pages
				b[at] ^= 1
			}
			testcheck.NoError(t, os.WriteFile(path, b, 0o600))
		}, "failed its integrity check"},
	} {
		t.Run(damage.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := sim.New(t, 3, 1)
				defer f.StopAll()
				c := f.Client()
				defer c.Close()
				first := f.Send(c)
				f.CheckInvariants(first)
				time.Sleep(time.Minute) // wait until every host knows the voters

				victim := "n2"
				if f.AwaitLeader() == victim {
					victim = "n3"
				}
				f.Crash(victim)
				damage.do(t, filepath.Join(f.DataDir(victim), "quorum"))
				f.Start(victim)
				f.AwaitReady(victim)

				// The victim runs as an agent, and says why.
				status := f.Nodes[victim].LocalStatus()
				i := slices.IndexFunc(status.Warnings, func(w fleet.Warning) bool { return w.Code == fleet.WarnQuorumStore })
				if i < 0 || !strings.Contains(status.Warnings[i].Message, damage.says) || status.Warnings[i].Remedy == "" {
					t.Errorf("its own status warns of %+v, want %s with %q and a remedy",
						status.Warnings, fleet.WarnQuorumStore, damage.says)
				}
				if status.Role != fleet.RoleNameAgent {
					t.Errorf("its role is %s, want agent", status.Role)
				}

				id, err := f.TrySend(c)
				if err != nil {
					t.Fatalf("sending with two of three voters returned %v, want success", err)
				}
				checkSuccesses(f, id, len(f.Hosts), "with two of three voters")

				time.Sleep(time.Minute) // wait for its heartbeats to carry the warning
				var got fleet.GetStatusResult
				f.CallWith(c, "GetStatus", fleet.GetStatusRequest{}, &got)
				if !slices.ContainsFunc(got.Warnings, func(w fleet.Warning) bool {
					return w.Code == fleet.WarnQuorumStore && strings.HasPrefix(w.Message, victim+" does not vote")
				}) {
					t.Errorf("the fleet's status warns of %+v, want that %s does not vote", got.Warnings, victim)
				}
			})
		})
	}
}

// TestDamagedVoterIsReplaced follows the remedy printed by a voter with a corrupt store, with
// and without a spare host. The host must vote again with a new store, without manual file
// moves or restarts.
func TestDamagedVoterIsReplaced(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	for _, spare := range []bool{true, false} {
		t.Run(fmt.Sprintf("another host %v", spare), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := sim.New(t, 3, 1)
				defer f.StopAll()
				f.Crash("n2")
				testcheck.NoError(t, os.Truncate(filepath.Join(f.DataDir("n2"), "quorum", "raft.db"), 0))
				f.Start("n2")
				f.AwaitReady("n2")

				remedy := func() string {
					for _, w := range f.Nodes["n2"].LocalStatus().Warnings {
						if w.Code == fleet.WarnQuorumStore {
							return w.Remedy
						}
					}
					return ""
				}
				const want = "fleet quorum replace n2 OTHER --root-key FILE"
				if got := remedy(); !strings.Contains(got, want) {
					t.Errorf("n2 suggests the remedy %q, want %q", got, want)
				}

				// Take n2 out of the quorum. Without a spare host, n3 goes too, so that the number of voters stays odd.
				c := f.Client()
				defer c.Close()
				if spare {
					f.ChangeQuorum(c, f.PlanReplacement(c, "n2", "n4", false))
				} else {
					f.ChangeQuorum(c, f.PlanRemoval(c, "n2", "n3"))
				}
				f.Await(time.Minute, "n2 is an ordinary host without a store", func() bool {
					_, err := os.Stat(filepath.Join(f.DataDir("n2"), "quorum"))
					return remedy() == "" && errors.Is(err, fs.ErrNotExist)
				})

				if spare {
					f.ChangeQuorum(c, f.PlanReplacement(c, "n4", "n2", false))
				} else {
					f.Await(time.Minute, "n3 is an ordinary host", func() bool { return f.Nodes["n3"].Voter() == nil })
					f.ChangeQuorum(c, planNewVoters(f, c, "n2", "n3"))
				}
				f.Await(time.Minute, "n2 votes again", f.VotersAre("n1", "n2", "n3"))
			})
		})
	}
}

// TestOnlyALeaderKnowsWhoIsNotEnrolled checks that a voter whose state may be stale does not
// deny a host as not enrolled.
func TestOnlyALeaderKnowsWhoIsNotEnrolled(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 3, 0)
		defer f.StopAll()
		m := f.Nodes[f.AwaitLeader()].Voter()
		trust := m.Trust()
		stranger := identity.Peer{Node: "mi-0123456789abcdef0", Role: fleet.RoleAgent, Issuer: trust.Issuers[0].Key}
		ask := func() error { return m.Member.AdmitAgent(transport.Duplex, stranger, trust, time.Now()) }

		if err := ask(); fleet.KindOf(err) != fleet.Denied || !strings.Contains(err.Error(), "is not enrolled") {
			t.Errorf("the leader returned %v, want a not-enrolled error", err)
		}

		for name := range f.Nodes {
			if f.Nodes[name].ID() != m.ID() {
				f.Crash(name)
			}
		}
		time.Sleep(10 * time.Second) // wait for it to step down
		if err := ask(); fleet.KindOf(err) != fleet.Unavailable || !strings.Contains(err.Error(), "may not be up to date yet") {
			t.Errorf("a voter without a leader returned %v, want a stale-registry error", err)
		}
	})
}

// TestPartThatHangs checks that a host stops after a timeout even if one of its parts hangs,
// so that the process can exit.
func TestPartThatHangs(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 1, 0)
		defer f.StopAll()
		n := f.Nodes["n1"]
		hang := make(chan struct{})
		n.Lifecycle.Run("hung", func(context.Context) error { <-hang; return nil })

		began := time.Now()
		n.Lifecycle.Fatal(errors.New("the disk has not answered"))
		<-n.Done()

		if took := time.Since(began); took > node.EndTimeout {
			t.Errorf("the host ended after %s, want within %s", took, node.EndTimeout)
		}
		if err := n.Err(); err == nil || !strings.Contains(err.Error(), "the disk has not answered") {
			t.Errorf("the host ended with %v, want the fatal error about the disk", err)
		}
		close(hang)
	})
}
