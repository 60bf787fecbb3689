package node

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

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/protocol/voterplan"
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
			if err := os.RemoveAll(store); err != nil {
				t.Fatal(err)
			}
		}, "there is no quorum store"},
		{"raft.db of no bytes", func(t *testing.T, store string) {
			if err := os.Truncate(filepath.Join(store, "raft.db"), 0); err != nil {
				t.Fatal(err)
			}
		}, "empty"},
		{"a bit of an entry", func(t *testing.T, store string) {
			path := filepath.Join(store, "raft.db")
			b, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			at := bytes.Index(b, []byte("AWS-RunShellScript")) // part of a request stored in the log
			if at < 0 {
				t.Fatal("the log has no command")
			}
			for ; at >= 0; at = bytes.Index(b, []byte("AWS-RunShellScript")) { // include free pages
				b[at] ^= 1
			}
			if err := os.WriteFile(path, b, 0o600); err != nil {
				t.Fatal(err)
			}
		}, "failed its integrity check"},
	} {
		t.Run(damage.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := newSimulation(t, 3, 1)
				defer b.stopAll()
				c := b.client()
				defer c.Close()
				first := b.mustSend(c)
				b.checkInvariants(first)
				time.Sleep(time.Minute) // wait until every host knows the voters
				victim := "n2"
				if b.awaitLeader("") == victim {
					victim = "n3"
				}
				b.crash(victim)
				damage.do(t, filepath.Join(b.data(victim), "quorum"))
				b.start(victim)
				b.ready(victim)
				status := b.nodes[victim].LocalStatus()
				i := slices.IndexFunc(status.Warnings, func(w fleet.Warning) bool { return w.Code == fleet.WarnQuorumStore })
				if i < 0 || !strings.Contains(status.Warnings[i].Message, damage.says) || status.Warnings[i].Remedy == "" {
					t.Errorf("its own status warns of %+v, want %s with %q and a remedy", status.Warnings, fleet.WarnQuorumStore, damage.says)
				}
				if status.Role != fleet.RoleNameAgent {
					t.Errorf("its role is %s, want agent", status.Role)
				}
				id, err := b.send(c)
				if err != nil {
					t.Fatalf("a command with two of three voters: %v", err)
				}
				if got := b.checkInvariants(id)[fleet.Success]; got != len(b.hosts) {
					t.Errorf("%d of %d hosts ran it", got, len(b.hosts))
				}
				time.Sleep(time.Minute) // wait for its heartbeats to carry the warning
				var got fleet.GetStatusResult
				b.mustCall(c, "GetStatus", fleet.GetStatusRequest{}, &got)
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
				b := newSimulation(t, 3, 1)
				defer b.stopAll()
				b.crash("n2")
				if err := os.Truncate(filepath.Join(b.data("n2"), "quorum", "raft.db"), 0); err != nil {
					t.Fatal(err)
				}
				b.start("n2")
				b.ready("n2")
				warned := func() string {
					for _, w := range b.nodes["n2"].LocalStatus().Warnings {
						if w.Code == fleet.WarnQuorumStore {
							return w.Remedy
						}
					}
					return ""
				}
				if !strings.Contains(warned(), "fleet quorum replace n2 OTHER --root-key FILE") {
					t.Errorf("n2 suggests the remedy %q", warned())
				}
				c := b.client()
				defer c.Close()
				if spare {
					b.mustChange(c, b.replaceVoter(c, "n2", "n4", false))
				} else {
					b.mustChange(c, b.removeVoters(c, "n2", "n3"))
				}
				b.wait(time.Minute, "n2 is an ordinary host without a store", func() bool {
					_, err := os.Stat(filepath.Join(b.data("n2"), "quorum"))
					return warned() == "" && errors.Is(err, fs.ErrNotExist)
				})
				if spare {
					b.mustChange(c, b.replaceVoter(c, "n4", "n2", false))
				} else {
					b.wait(time.Minute, "n3 is an ordinary host", func() bool { return b.nodes["n3"].voter.Load() == nil })
					b.mustChange(c, b.sign(voterplan.PlanAddition(b.trust(c), [][]byte{b.candidate(c, "n2", false), b.candidate(c, "n3", false)}, b.keyOf)))
				}
				b.wait(time.Minute, "n2 votes again", b.votes("n1", "n2", "n3"))
			})
		})
	}
}

// TestOnlyALeaderKnowsWhoIsNotEnrolled checks that a voter whose state may be stale does not
// deny a host as not enrolled.
func TestOnlyALeaderKnowsWhoIsNotEnrolled(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newSimulation(t, 3, 0)
		defer b.stopAll()
		m := b.nodes[b.awaitLeader("")].voter.Load()
		trust := m.Trust()
		stranger := identity.Peer{Node: "mi-0123456789abcdef0", Role: fleet.RoleAgent, Issuer: trust.Issuers[0].Key}
		ask := func() error { return m.Member.AdmitAgent(transport.Reverse, stranger, trust, time.Now()) }
		if err := ask(); fleet.KindOf(err) != fleet.Denied || !strings.Contains(err.Error(), "is not enrolled") {
			t.Errorf("the leader returned %v, want a not-enrolled error", err)
		}
		for name := range b.nodes {
			if b.nodes[name].ID() != m.ID() {
				b.crash(name)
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
		b := newSimulation(t, 1, 0)
		defer b.stopAll()
		n := b.nodes["n1"]
		hang := make(chan struct{})
		n.life.Run("hung", func(context.Context) error { <-hang; return nil })
		began := time.Now()
		n.life.Fatal(errors.New("the disk has not answered"))
		<-n.Done()
		if took := time.Since(began); took > endTimeout {
			t.Errorf("the host ended after %s, want within %s", took, endTimeout)
		}
		if err := n.Err(); err == nil || !strings.Contains(err.Error(), "the disk has not answered") {
			t.Errorf("it ended with %v", err)
		}
		close(hang)
	})
}
