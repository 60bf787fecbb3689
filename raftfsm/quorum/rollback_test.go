package quorum

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

// A store was rolled back if it lacks a term, a vote or an entry that the host is known to have had.
// A later term excuses missing entries, because a newer leader may have truncated them.
func TestMissing(t *testing.T) {
	for _, test := range []struct {
		name  string
		mark  mark
		store Standing
		lacks string
	}{
		{"nothing is known", mark{}, Standing{}, ""},
		{"all is there", mark{term: 5, ackTerm: 5, ack: 100, voteTerm: 5}, Standing{5, 100, 5}, ""},
		{"more is there", mark{term: 5, ackTerm: 5, ack: 100, voteTerm: 5}, Standing{6, 300, 6}, ""},
		{"an older term", mark{term: 5}, Standing{4, 900, 4}, "it had reached Raft term 5, but its store is at term 4"},
		{
			"an older term, after nothing was acknowledged", mark{term: 5, ackTerm: 3, ack: 7}, Standing{4, 7, 4},
			"it had reached Raft term 5",
		},
		{
			"the term of the entry without it", mark{term: 5, ackTerm: 5, ack: 100}, Standing{5, 99, 5},
			"it had acknowledged log entry 100 in term 5, but its store ends at entry 99",
		},
		{"the term of the vote without it", mark{term: 5, voteTerm: 5}, Standing{5, 10, 4}, "it had voted in term 5"},
		{"a newer leader took entries back", mark{term: 5, ackTerm: 5, ack: 100}, Standing{6, 50, 5}, ""},
		{"it voted for another since", mark{term: 5, voteTerm: 5}, Standing{7, 10, 7}, ""},
		{"an empty store", mark{term: 1, ackTerm: 1, ack: 1}, Standing{}, "it had reached Raft term 1"},
	} {
		got := test.mark.describeShortfall(test.store)

		if (got == "") != (test.lacks == "") || !strings.HasPrefix(got, test.lacks) {
			t.Errorf("%s: lacks %q, want %q", test.name, got, test.lacks)
		}
	}
}

// copyStore returns a copy of a host's current store.
func (m *member) copyStore() *raft.InmemStore {
	m.c.t.Helper()
	to := raft.NewInmemStore()
	for _, key := range []string{"CurrentTerm", string(keyVote)} {
		if value, err := m.mem.Get([]byte(key)); err == nil {
			testcheck.NoError(m.c.t, to.Set([]byte(key), append([]byte(nil), value...)))
		}
	}

	first, err1 := m.mem.FirstIndex()
	last, err2 := m.mem.LastIndex()
	testcheck.NoError(m.c.t, errors.Join(err1, err2))
	for i := first; i <= last && i > 0; i++ {
		var l raft.Log
		testcheck.NoError(m.c.t, m.mem.GetLog(i, &l))
		testcheck.NoError(m.c.t, to.StoreLog(&l))
	}
	return to
}

// restore gives a host another store for its next start.
func (m *member) restore(s *raft.InmemStore) { m.mem, m.logs, m.stable = s, s, s }

// fenced waits until a host detects that its store was rolled back.
func (m *member) fenced(within time.Duration) error {
	m.c.t.Helper()
	select {
	case err := <-m.failed:
		return err
	case <-time.After(within):
		m.c.t.Errorf("%s was admitted with a rolled-back store", m.id)
		return nil
	}
}

// A voter that restarts with an older copy of its store is fenced, and no acknowledged entry is lost.
func TestRollback(t *testing.T) {
	wantFenced := func(t *testing.T, victim *member, wantErr string) {
		t.Helper()
		err := victim.fenced(10 * time.Second)
		if fleet.KindOf(err) != fleet.Corrupt || !strings.Contains(err.Error(), wantErr) || fleet.HintOf(err) == "" {
			t.Errorf("got %v (hint %q), want corrupt with %q and a hint", err, fleet.HintOf(err), wantErr)
		}
		victim.close(10 * time.Second)
	}

	simulate(t, "a follower, and the leader dies", func(t *testing.T) {
		// W is partitioned while L and V acknowledge entries. Then V is rolled back and L crashes. W
		// and V must not elect a leader.
		c := newCluster(t, 3)
		c.propose("k", "before")
		c.converge()
		v := c.followerOf(c.leader())
		l := c.leader()
		old := v.copyStore()
		var w *member
		for _, m := range c.nodes {
			if m != v && m != l {
				w = m
			}
		}

		c.net.Cut(w.host, l.host)
		c.net.Cut(w.host, v.host)
		for i := range 100 {
			if _, err := l.q.Propose(t.Context(), set("k", i)); err != nil {
				t.Fatal(err)
			}
		}

		v.crash()
		v.restore(old)
		v.start()
		wantFenced(t, v, "had acknowledged log entry")

		l.crash()
		c.net.HealAll()
		time.Sleep(time.Minute)
		if w.q.IsLeader() {
			t.Error("a host that lacks acknowledged entries became the leader")
		}

		// With L back, the acknowledged entries are all there.
		l.start()
		c.propose("last", "1")
		if got := c.converge()["k"]; got != "99" {
			t.Errorf("k is %q, want 99", got)
		}
	})

	simulate(t, "the leader", func(t *testing.T) {
		c := newCluster(t, 3)
		c.propose("k", "before")
		c.converge()
		l := c.leader()
		old := l.copyStore()
		for i := range 100 {
			if _, err := l.q.Propose(t.Context(), set("k", i)); err != nil {
				t.Fatal(err)
			}
		}

		l.crash()
		l.restore(old)
		c.leader()
		l.start()

		wantFenced(t, l, "older copy: according to")
		if got := c.converge()["k"]; got != "99" {
			t.Errorf("k is %q, want 99", got)
		}
	})

	simulate(t, "a whole fleet starts at once, and the log has the mark", func(t *testing.T) {
		c := newCluster(t, 3)
		c.propose("k", "before")
		c.converge()
		v := c.followerOf(c.leader())
		old := v.copyStore()
		c.propose("k", "after")
		c.converge()

		noted, err := c.leader().q.Marks()
		if err != nil || len(noted) != 3 {
			t.Fatalf("marks %v, %v; want three", noted, err)
		}

		// No running host remembers what V acknowledged, so only the marks can reveal the rollback.
		for _, m := range c.nodes {
			m.crash()
		}
		v.restore(old)
		for _, m := range c.nodes {
			m.mark = func(id fleet.NodeID) fleet.VoterMark {
				for _, n := range noted {
					if n.Node == id {
						return n
					}
				}
				return fleet.VoterMark{}
			}
			m.start()
		}

		wantFenced(t, v, "had acknowledged log entry")
		c.propose("k", "again")
	})

	simulate(t, "an emptied store of a voter waits for ever", func(t *testing.T) {
		c := newCluster(t, 3)
		c.propose("k", "before")
		c.converge()
		v := c.followerOf(c.leader())

		v.crash()
		v.restore(raft.NewInmemStore())
		v.start()
		for i := range 20 {
			c.propose("k", i)
			time.Sleep(5 * time.Second)
		}

		if why, since := v.q.PendingAdmission(); why == "" || since.IsZero() {
			t.Error("a voter with a wiped store was admitted")
		}
		if last := v.q.Stats().LastIndex; last != 0 {
			t.Errorf("the voter accepted entries up to %d, want none", last)
		}
	})

	simulate(t, "a fleet's only voter, with others that follow", func(t *testing.T) {
		c := newCluster(t, 1)
		l := c.leader()
		for range 2 {
			m := c.add()
			c.trusts(m)
			m.start()
			testcheck.NoError(t, l.q.AddNonvoter(t.Context(), m.id, fleet.PublicKey{}))
		}
		c.propose("k", "1")
		c.converge()

		c.net.Cut(l.host, c.nodes[2].host) // the host must wait out askPatience, and is elected in the meantime
		l.crash()
		l.start()
		c.propose("k", "2")

		select {
		case err := <-l.failed:
			t.Errorf("wrongly fenced as rolled back: %v", err)
		default:
		}
	})

	simulate(t, "a host that was removed and added again may start empty", func(t *testing.T) {
		c := newCluster(t, 3)
		for i := range 50 {
			c.propose("k", i)
		}

		v := c.followerOf(c.leader())
		v.crash()
		l := c.leader()
		testcheck.NoError(t, l.q.raft.RemoveServer(raft.ServerID(v.id), 0, 0).Error())
		v.restore(raft.NewInmemStore())
		v.start()
		testcheck.NoError(t, l.q.AddNonvoter(t.Context(), v.id, fleet.PublicKey{}))
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		testcheck.NoError(t, l.q.CaughtUp(ctx, v.id))
		testcheck.NoError(t, l.q.AddVoter(t.Context(), v.id))

		v.crash()
		v.start()
		c.propose("k", "last")
		if got := c.converge()["k"]; got != "last" {
			t.Errorf("k is %q, want last", got)
		}
		if why, _ := v.q.PendingAdmission(); why != "" {
			t.Errorf("still not admitted: %s", why)
		}
	})

	simulate(t, "a rollback that passes admission is detected by the leader", func(t *testing.T) {
		c := newCluster(t, 3)
		c.propose("k", "before")
		c.converge()
		l := c.leader()
		v := c.followerOf(l)
		old := v.copyStore()
		c.propose("k", "after")
		c.converge()

		v.crash()
		v.restore(old)
		l.up.Store(nil) // the leader keeps running but ignores rollback checks
		v.start()

		eventually(t, "the leader reports the rolled-back host", func() bool { return slices.Equal(l.q.RolledBack(), []fleet.NodeID{v.id}) })
		c.propose("k", "on")
	})
}

// The rollback check must not block a fleet that starts all at once, even with a voter missing.
func TestColdStart(t *testing.T) {
	for _, test := range []struct {
		voters, missing int
		within          time.Duration
	}{{1, 0, 10 * time.Second}, {3, 0, 10 * time.Second}, {3, 1, 15 * time.Second}, {5, 0, 10 * time.Second}, {5, 2, 15 * time.Second}} {
		simulate(t, fmt.Sprintf("%d of %d", test.voters-test.missing, test.voters), func(t *testing.T) {
			c := newCluster(t, test.voters)
			c.propose("k", 1)
			c.converge()
			for _, m := range c.nodes {
				m.crash()
			}

			start := time.Now()
			for _, m := range c.nodes[test.missing:] {
				m.start()
			}
			c.leader()
			took := time.Since(start)
			t.Logf("a leader after %v", took)
			if took > test.within {
				t.Errorf("a leader after %v, want within %v", took, test.within)
			}

			c.propose("k", 2)
			if got := c.converge()["k"]; got != "2" {
				t.Errorf("k is %q, want 2", got)
			}
		})
	}
}

// Random crashes and partitions must never be mistaken for a rollback.
func TestNoFalseRollbackDetection(t *testing.T) {
	rounds := testcheck.Size(60, 300)
	simulate(t, "crashes and cuts", func(t *testing.T) {
		c := newCluster(t, 3)
		random := rand.New(rand.NewPCG(7, 8))
		starts := 0

		for i := range rounds {
			victim := c.nodes[random.IntN(3)]
			if l := c.leader(); random.IntN(2) == 0 {
				victim = l
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Duration(random.IntN(200))*time.Millisecond)
			_, _ = c.leader().q.Propose(ctx, set("k", i)) // its outcome may be unknown
			cancel()

			// The victim crashes, and sometimes all the others do too.
			switch random.IntN(4) {
			case 0:
				c.net.Isolate(victim.host)
				_, _ = victim.q.Propose(ctx, set("lost", i))
				time.Sleep(time.Duration(random.IntN(4000)) * time.Millisecond)
				victim.crash() // with uncommitted entries that the next leader will truncate
				c.net.HealAll()
			default:
				victim.crash()
			}
			if random.IntN(5) == 0 {
				for _, m := range c.nodes {
					if m.q != nil {
						m.crash()
					}
				}
			}

			time.Sleep(time.Duration(random.IntN(3000)) * time.Millisecond)
			for _, m := range c.nodes {
				if m.q == nil {
					m.start()
					starts++
				}
			}
			for _, m := range c.nodes {
				select {
				case err := <-m.failed:
					t.Fatalf("round %d: %s failed with %v, want no failure", i, m.id, err)
				default:
				}
			}
		}

		c.propose("k", "last")
		if got := c.converge()["k"]; got != "last" {
			t.Errorf("k is %q, want last", got)
		}
		t.Logf("%d starts, none mistaken for a rollback", starts)
	})
}

// Only voters count toward the majority that admits a host, including those that were promoted
// while it was offline.
func TestAdmissionCountsOnlyVoters(t *testing.T) {
	for _, promoted := range []bool{false, true} {
		simulate(t, fmt.Sprintf("promoted=%t", promoted), func(t *testing.T) {
			c := newCluster(t, 3)
			c.propose("k", 1)
			added := c.add()
			c.trusts(added)
			added.start()
			testcheck.NoError(t, c.leader().q.AddNonvoter(t.Context(), added.id, fleet.PublicKey{}))
			c.propose("k", 2)
			c.converge()

			restarted := c.nodes[0]
			restarted.crash()
			c.propose("k", 3)
			if promoted {
				testcheck.NoError(t, c.leader().q.AddVoter(t.Context(), added.id))
			}

			// It can reach only the added host.
			c.net.Cut(restarted.host, c.nodes[1].host)
			c.net.Cut(restarted.host, c.nodes[2].host)
			restarted.start()
			time.Sleep(10 * askPatience)
			if admitted := restarted.q.admission.opened(); admitted != promoted {
				t.Errorf("admitted is %t, want %t", admitted, promoted)
			}

			c.net.HealAll()
			eventually(t, "the host is admitted", restarted.q.admission.opened)
		})
	}
}
