package consensus

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/agent/votertrust"
	"fleet/node/api/client"
	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/memnet"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/node/protocol/voterplan"
	"fleet/node/sim"
	"fleet/node/spec/warning"
	"fleet/node/ssm"
)

// connectedTo reports whether a host has a connection to a peer with the given role.
func connectedTo(f *sim.Fleet, name string, peer fleet.NodeID, role fleet.Role) bool {
	for _, c := range f.Nodes[name].Transport.Open() {
		if c.Peer.Node == peer && c.Peer.Role == role {
			return true
		}
	}
	return false
}

// TestQuorumRemove removes two of five voters, including the leader, and then two of three.
// The fleet must keep its quorum, and the removed voters must keep running as agents.
func TestQuorumRemove(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 5, 1)
		defer f.StopAll()
		c := f.Client()
		defer c.Close()

		leader := f.AwaitLeader()
		other := "n1"
		if leader == other {
			other = "n2"
		}

		req := f.PlanRemoval(c, leader, other)
		began := time.Now()
		f.ChangeQuorum(c, req)

		stay := []string{}
		for _, name := range []string{"n1", "n2", "n3", "n4", "n5"} {
			if name != leader && name != other {
				stay = append(stay, name)
			}
		}
		if !f.VotersAre(stay...)() {
			t.Errorf("the voters are %v, want %v", f.RaftVoters(f.Leader()), stay)
		}

		f.ChangeQuorum(c, req) // the request is idempotent

		// Within 30 seconds of the change, the removed voters are agents, and no host treats them as voters.
		for _, gone := range []string{leader, other} {
			f.Await(30*time.Second-time.Since(began), gone+" is an agent, and has no connection as a voter", func() bool {
				if f.Nodes[gone].Voter() != nil || f.Nodes[gone].FleetView.Role() != fleet.RoleNameAgent {
					return false
				}
				for name := range f.Hosts {
					if connectedTo(f, name, f.ID(gone), fleet.RoleQuorum) {
						return false
					}
				}
				return true
			})
			if ws := f.Nodes[gone].LocalStatus().Warnings; includesCode(ws, warning.Fenced.Code) {
				t.Errorf("%s warns of %+v, want no %s: the fleet was not recovered", gone, ws, warning.Fenced.Code)
			}
		}

		checkSuccesses(f, f.Send(c), 6, "after 5 voters became 3")

		// Certificates issued by a removed voter stay valid for a week.
		trust := f.Trust(c)
		for _, issuer := range trust.Issuers {
			votes := slices.ContainsFunc(trust.Voters, func(v identity.TrustVoter) bool { return v.Node == issuer.Node })
			until := time.Unix(0, issuer.Until)
			if votes && issuer.Until != 0 {
				t.Errorf("the issuing key of voter %s ends at %s, want no end", issuer.Node, until)
			}
			if !votes && (issuer.Until == 0 || time.Until(until) > voterplan.IssuerOverlap) {
				t.Errorf("the issuing key of removed voter %s has Until %d, want an end within %s",
					issuer.Node, issuer.Until, voterplan.IssuerOverlap)
			}
		}

		// Removed voters can be added again, with new keys and a new log.
		f.ChangeQuorum(c, planNewVoters(f, c, leader, other))
		if got := f.RaftVoters(f.Leader()); len(got) != 5 {
			t.Errorf("the voters are %v after the two came back, want 5", got)
		}

		// Shrink the quorum to three voters again, and then to one.
		f.ChangeQuorum(c, f.PlanRemoval(c, leader, other))
		f.Await(30*time.Second, "they are ordinary hosts again", func() bool {
			return f.Nodes[leader].Voter() == nil && f.Nodes[other].Voter() == nil
		})
		last := stay[0]
		f.ChangeQuorum(c, f.PlanRemoval(c, stay[1], stay[2]))
		f.Await(30*time.Second, "one voter is left", f.VotersAre(last))
		checkSuccesses(f, f.Send(c), 6, "after 3 voters became 1")
	})
}

// TestQuorumReplace replaces a voter under load: a live one, the leader, a dead one, and the only one.
func TestQuorumReplace(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	for _, tc := range []struct {
		name   string
		voters int
		old    func(f *sim.Fleet) string
	}{
		{"a follower", 3, func(f *sim.Fleet) string {
			if f.AwaitLeader() == "n2" {
				return "n3"
			}
			return "n2"
		}},
		{"the leader", 3, func(f *sim.Fleet) string { return f.AwaitLeader() }},
		{"a dead one", 3, func(f *sim.Fleet) string {
			f.Crash("n3")
			f.AwaitLeader()
			return "n3"
		}},
		{"the only one", 1, func(*sim.Fleet) string { return "n1" }},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := sim.New(t, tc.voters, 2)
				defer f.StopAll()
				by := fmt.Sprintf("n%d", tc.voters+1)
				f.Credential.Addresses = append(f.Credential.Addresses, f.Address(by))
				c := f.Client()
				defer c.Close()
				old := tc.old(f)

				id := f.Send(c)
				before := f.Trust(c).Version
				f.ChangeQuorum(c, f.PlanReplacement(c, old, by, false))

				want := []string{by}
				for i := range tc.voters {
					if name := fmt.Sprintf("n%d", i+1); name != old {
						want = append(want, name)
					}
				}
				slices.Sort(want)
				f.Await(30*time.Second, strings.Join(want, ", ")+" vote", f.VotersAre(want...))
				if v := f.Trust(c).Version; v != before+1 {
					t.Errorf("trust.json has version %d, want %d: a replacement is one change", v, before+1)
				}

				if f.Nodes[old] == nil {
					f.Start(old) // the old voter must discover that it was replaced
				}
				f.Await(time.Minute, old+" is an ordinary host", func() bool { return f.Nodes[old].Voter() == nil })

				// The command that was in flight keeps its guarantees, and a new one runs everywhere.
				f.CheckInvariants(id)
				checkSuccesses(f, f.Send(c), tc.voters+2, "after the replacement")
			})
		})
	}
}

// TestQuorumChangeIsRefused checks that a change is rejected if it would leave no reachable majority.
func TestQuorumChangeIsRefused(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 5, 0)
		defer f.StopAll()
		c := f.Client()
		defer c.Close()
		leader := f.AwaitLeader()
		others := slices.DeleteFunc([]string{"n1", "n2", "n3", "n4", "n5"}, func(name string) bool { return name == leader })
		f.Crash(others[0])
		f.Crash(others[1])

		// Of the three voters that would remain, only the leader is up.
		req := f.PlanRemoval(c, others[2], others[3])
		before := f.Trust(c).Version
		_, err := f.TryChangeQuorum(c, req)
		testcheck.Error(t, err, fleet.Conflict, "voters would be reachable")
		if hint := fleet.HintOf(err); !strings.Contains(hint, "--force") {
			t.Errorf("the hint is %q, want it to name --force", hint)
		}
		if v := f.Trust(c).Version; v != before {
			t.Errorf("trust.json has version %d after the refusal, want %d as before", v, before)
		}

		// The two offline voters can be removed.
		f.ChangeQuorum(c, f.PlanRemoval(c, others[0], others[1]))
		if len(f.RaftVoters(f.Leader())) != 3 {
			t.Errorf("voters = %v, want 3", f.RaftVoters(f.Leader()))
		}
		f.Start(others[0])
		f.Start(others[1])
	})
}

// TestQuorumRemoveIsFinishedByTheNextLeader crashes the leader right after it commits a
// trust.json that removes two voters. The next leader must remove them from Raft.
func TestQuorumRemoveIsFinishedByTheNextLeader(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 5, 0)
		defer f.StopAll()
		c := f.Client()
		defer c.Close()
		leader := f.AwaitLeader()
		others := slices.DeleteFunc([]string{"n1", "n2", "n3", "n4", "n5"}, func(name string) bool { return name == leader })

		req := f.PlanRemoval(c, others[0], others[1])
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		answered := make(chan error, 1)
		go func() { answered <- c.Call(ctx, "ChangeQuorum", req, nil) }()
		m := f.Nodes[leader].Voter()
		for version := m.Store().Trust().Version; m.Store().Trust().Version == version; {
			select {
			case <-m.Store().WatchTrust():
			case <-time.After(time.Minute):
				t.Fatal("the new trust.json was not committed")
			}
		}
		f.Crash(leader)
		<-answered // the result does not matter

		want := append([]string{leader}, others[2:]...)
		slices.Sort(want)
		f.Await(time.Minute, "the voters are those of trust.json", f.VotersAre(want...))

		f.Start(leader)
		f.Await(time.Minute, "they are ordinary hosts", func() bool {
			return f.Nodes[others[0]].Voter() == nil && f.Nodes[others[1]].Voter() == nil
		})
	})
}

// TestTwoChangesAtOnce has two operators change the same version of trust.json. The second
// change must not undo the first.
func TestTwoChangesAtOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 3, 2)
		defer f.StopAll()
		c := f.Client()
		defer c.Close()
		first, second := f.PlanReplacement(c, "n2", "n4", false), f.PlanReplacement(c, "n3", "n5", false)

		f.ChangeQuorum(c, first)
		_, err := f.TryChangeQuorum(c, second)
		if hint := fleet.HintOf(err); fleet.KindOf(err) != fleet.Conflict || !strings.Contains(hint, "run the command again") {
			t.Errorf("the second change returned %v with the hint %q, want a conflict that says to run the command again", err, hint)
		}
		f.Await(time.Minute, "what the first decided stands", f.VotersAre("n1", "n3", "n4"))
		f.ChangeQuorum(c, first) // a retry does not count as a second change

		// The second operator follows the hint.
		f.ChangeQuorum(c, f.PlanReplacement(c, "n3", "n5", false))
		f.Await(time.Minute, "both are decided", f.VotersAre("n1", "n4", "n5"))
	})
}

// createActivationVia sends a CreateActivation request through one quorum member, and returns the activation's ID.
func createActivationVia(f *sim.Fleet, name string) (fleet.ActivationID, error) {
	return createActivationViaNode(f, f.Nodes[name])
}

// createActivationViaNode is like createActivationVia. It does not read f.Nodes, so any goroutine may call it.
func createActivationViaNode(f *sim.Fleet, n *sim.Node) (fleet.ActivationID, error) {
	m := n.Voter()
	if m == nil {
		return "", fmt.Errorf("%s is not a quorum member", n.Name())
	}

	code, err := identity.NewCode()
	if err != nil {
		return "", err
	}
	key := code.Key().Public()
	body, err := json.Marshal(ssm.CreateActivationRequest{RegistrationLimit: 1, PublicKey: key[:]})
	if err != nil {
		return "", err
	}
	proof := identity.SignProof(f.Credential.Key, identity.Proof{
		Fleet:     f.Credential.Fleet,
		Operator:  f.Credential.Operator,
		Key:       f.Credential.Key.Public().ID(),
		Operation: "CreateActivation",
		Body:      fleet.Sum(body),
		Nonce:     [16]byte(key[:16]),
		NotAfter:  f.Clock(sim.Operator)().Add(5 * time.Minute).UnixNano(),
	})

	ctx, cancel := context.WithTimeout(f.T.Context(), 5*time.Second)
	defer cancel()
	answer, err := m.StateWriter.Mutate(ctx, "CreateActivation", body, proof)
	if err != nil {
		return "", err
	}
	var made ssm.CreateActivationResult
	err = json.Unmarshal(answer, &made)
	return fleet.ActivationID(made.ActivationId), err
}

// TestQuorumRecover repeatedly loses two of three voters, recovers from the third, and
// restarts the lost pair with their old logs. Every write acknowledged from then on must be in
// the recovered fleet. In every third round the pair starts partitioned from the survivor and
// forms its own quorum; it must be fenced when the partition heals.
func TestQuorumRecover(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	rounds := 8
	if n, err := strconv.Atoi(os.Getenv("FLEET_TEST_RECOVERIES")); err == nil {
		rounds = n
	}

	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 3, 1)
		defer f.StopAll()
		all := []string{"n1", "n2", "n3"}
		fenced, splits := 0, 0

		for round := range rounds {
			survivor := all[rand.N(3)]
			var lost []string
			for _, name := range all {
				if name != survivor {
					lost = append(lost, name)
				}
			}

			// Make the voters' logs differ: first a lost voter lags, and in the next round the survivor does.
			if round%2 == 0 {
				f.Crash(lost[0])
				f.AwaitLeader()
				_, err := createActivationVia(f, survivor)
				testcheck.NoError(t, err)
			} else {
				f.Net.Isolate(f.Hosts[survivor])
				f.Await(time.Minute, "the others decide without the survivor", func() bool {
					_, err := createActivationVia(f, lost[1])
					return err == nil
				})
				f.Crash(lost[0])
			}
			f.Crash(lost[1])
			f.Net.HealAll()
			f.Await(time.Minute, "the survivor leads no more", func() bool { return !f.Nodes[survivor].Leads() })

			// Recover from the survivor, which must be stopped first.
			if _, err := f.TryRecover(survivor, false); fleet.KindOf(err) != fleet.Conflict {
				t.Fatalf("the recovery of a running host returned %v, want a conflict", err)
			}
			previous := f.Nodes[survivor].Trust().Epoch
			f.Crash(survivor)
			r, err := f.TryRecover(survivor, false)
			testcheck.NoError(t, err)
			if r.Epoch <= previous || len(r.Voters) != 2 {
				t.Errorf("round %d: the recovery returned %+v, want an epoch after %d, and 2 voters", round, r, previous)
			}
			f.Start(survivor)
			f.Await(time.Minute, "the survivor decides alone", f.VotersAre(survivor))

			acknowledged := []fleet.ActivationID{}
			tryWrite := func(name string) {
				if id, err := createActivationVia(f, name); err == nil {
					acknowledged = append(acknowledged, id)
				}
			}
			tryWrite(survivor)
			if ws := f.Nodes[survivor].LocalStatus().Warnings; !includesCode(ws, warning.Recovered.Code) {
				t.Errorf("the survivor warns of %+v, want %s", ws, warning.Recovered.Code)
			}

			// The lost pair returns, and all three hosts are asked to write.
			partitioned := round%3 == 2
			if partitioned {
				f.Net.Isolate(f.Hosts[survivor])
			}
			for _, name := range lost {
				f.Start(name)
			}
			if partitioned {
				time.Sleep(30 * time.Second)
				f.Net.HealAll()
				time.Sleep(2 * votertrust.PushInterval)
			}
			for range 20 {
				for _, name := range all {
					tryWrite(name)
				}
				time.Sleep(time.Second)
			}

			// The pair is fenced, and whatever was acknowledged is in the survivor's state.
			f.Await(30*time.Second, "the lost ones are ordinary hosts", func() bool {
				return f.Nodes[lost[0]].Voter() == nil && f.Nodes[lost[1]].Voter() == nil
			})
			for _, name := range lost {
				if includesCode(f.Nodes[name].LocalStatus().Warnings, warning.Fenced.Code) {
					fenced++
				}
			}
			store := f.Nodes[survivor].Voter().Store()
			for _, id := range acknowledged {
				if store.Activation(id) == nil {
					splits++
					t.Errorf("round %d: the survivor lacks activation %s, want every acknowledged write", round, id)
				}
			}
			if len(acknowledged) < 15 {
				t.Errorf("round %d: %d requests were acknowledged, want at least 15", round, len(acknowledged))
			}

			// Make the pair voters again, for the next round.
			c := f.Client()
			f.ChangeQuorum(c, planNewVoters(f, c, lost...))
			f.Await(time.Minute, "three vote again", f.VotersAre(all...))
			if ws := f.Nodes[survivor].LocalStatus().Warnings; includesCode(ws, warning.Recovered.Code) {
				t.Errorf("with three voters, the survivor warns of %+v, want no %s", ws, warning.Recovered.Code)
			}
			checkSuccesses(f, f.Send(c), 4, fmt.Sprint("round ", round))
			t.Logf("round %d: %s recovered, %d requests acknowledged", round, survivor, len(acknowledged))
			c.Close()
		}

		if fenced != 2*rounds {
			t.Errorf("%d hosts that came back said that they are fenced, want all %d", fenced, 2*rounds)
		}
		t.Logf("%d recoveries, %d hosts came back fenced, %d split brains", rounds, fenced, splits)
	})
}

// TestQuorumRecoverRefuses checks that recovery is rejected if it would cause a split brain or
// there is no state to recover.
func TestQuorumRecoverRefuses(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 3, 1)
		defer f.StopAll()
		f.AwaitLeader()
		refused := func(name, want string) {
			t.Helper()
			if _, err := f.TryRecover(name, false); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("recovery of %s: %v; want %q", name, err, want)
			}
		}

		f.Crash("n4")
		refused("n4", "this host is not a voter")

		// A host counts itself, so one voter that answers is enough for a majority.
		f.Crash("n3")
		refused("n3", "still has a quorum: this host and n1, n2 form a majority of the 3 voters")
		f.Crash("n2")
		refused("n2", "still has a quorum: this host and n1 form a majority of the 3 voters")

		// Now every voter is down, and only a wrong clock stands in the way.
		f.Crash("n1")
		f.SetSkew("n1", -time.Hour)
		refused("n1", "this host's clock shows")
		f.SetSkew("n1", 0)
		before, err := f.TryRecover("n1", false)
		testcheck.NoError(t, err)

		// Try a second recovery from a voter that is unaware of the first.
		refused("n2", "this host is out of date")

		// A retry works, as if the caller had been interrupted after the recovery finished.
		again, err := f.TryRecover("n1", false)
		if err != nil || again.Epoch <= before.Epoch {
			t.Errorf("the retry returned %+v, %v; want an epoch after %d", again, err, before.Epoch)
		}

		f.Start("n1")
		f.Await(time.Minute, "n1 decides alone", f.VotersAre("n1"))
		for _, name := range []string{"n2", "n3", "n4"} {
			f.Start(name)
		}
		c := f.Client()
		defer c.Close()
		checkSuccesses(f, f.Send(c), 4, "after the recovery")
	})
}

// TestQuorumChanges repeatedly adds, removes and replaces voters under load, including the
// leader and dead or partitioned voters. Each term must have at most one leader, and no
// acknowledged write may be lost.
func TestQuorumChanges(t *testing.T) {
	testcheck.Longest(t)
	t.Parallel()
	rounds := 10
	if n, err := strconv.Atoi(os.Getenv("FLEET_TEST_CHANGES")); err == nil {
		rounds = n
	}

	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 3, 2)
		defer f.StopAll()
		all := []string{"n1", "n2", "n3", "n4", "n5"}
		for _, name := range all {
			if !slices.Contains(f.Credential.Addresses, f.Address(name)) {
				f.Credential.Addresses = append(f.Credential.Addresses, f.Address(name))
			}
		}

		// The load generator uses a copy of the running hosts. Waiting under a lock that it needs
		// would stop virtual time.
		var running atomic.Pointer[map[string]*sim.Node]
		publish := func(but string) {
			nodes := maps.Clone(f.Nodes)
			delete(nodes, but)
			running.Store(&nodes)
		}
		publish("")

		var mu sync.Mutex // guards what follows
		var acknowledged []fleet.ActivationID
		leaders := map[uint64]string{} // used by one goroutine until it has ended

		// Write through every voter.
		ctx, end := context.WithCancel(t.Context())
		var load sync.WaitGroup
		for i := range all {
			load.Go(func() {
				for tick := 0; ctx.Err() == nil; tick++ {
					n := (*running.Load())[all[(i+tick)%len(all)]]
					if n != nil && n.Voter() != nil {
						if id, err := createActivationViaNode(f, n); err == nil {
							mu.Lock()
							acknowledged = append(acknowledged, id)
							mu.Unlock()
						}
					}
					time.Sleep(300 * time.Millisecond)
				}
			})
		}

		// Watch for two leaders in one term.
		load.Go(func() {
			for ctx.Err() == nil {
				for name, n := range *running.Load() {
					if m := n.Voter(); m != nil && m.Member.Raft.IsLeader() {
						term := m.Member.Raft.Stats().Term
						if other := leaders[term]; other != "" && other != name {
							t.Errorf("%s and %s lead in term %d, want one leader", other, name, term)
						}
						leaders[term] = name
					}
				}
				time.Sleep(50 * time.Millisecond)
			}
		})

		done := 0
		for round := range rounds {
			// Shuffle the voters. The first one is the outgoing voter, if the change has one.
			c := f.Client()
			var voting []string
			for _, v := range f.Trust(c).Voters {
				for _, name := range all {
					if f.ID(name) == v.Node {
						voting = append(voting, name)
					}
				}
			}
			slices.Sort(voting)
			rand.Shuffle(len(voting), func(i, j int) { voting[i], voting[j] = voting[j], voting[i] })
			var others []string
			for _, name := range all {
				if !slices.Contains(voting, name) {
					others = append(others, name)
				}
			}

			heal := func() {}
			switch sick := rand.N(3); {
			case sick == 0: // the outgoing voter is dead
				publish(voting[0])
				f.Crash(voting[0])
				heal = func() {
					f.Start(voting[0])
					publish("")
				}
			case sick == 1 && f.Leader() != voting[0]: // the outgoing voter is partitioned
				var rest []*memnet.Host
				for _, name := range all {
					if name != voting[0] {
						rest = append(rest, f.Hosts[name])
					}
				}
				f.Net.Partition([]*memnet.Host{f.Hosts[voting[0]]}, rest)
				heal = f.Net.HealAll
			}
			f.AwaitLeader()

			// Five voters shrink to three. Three grow to five, or one of them is replaced.
			var req *fleet.ChangeQuorumRequest
			var what string
			switch {
			case len(voting) == 5:
				what = "remove " + voting[0] + " " + voting[1]
				req = f.PlanRemoval(c, voting[0], voting[1])
			case rand.N(3) == 0:
				what = "add " + strings.Join(others, " ")
				req = planNewVoters(f, c, others[0], others[1])
			default:
				what = "replace " + voting[0] + " by " + others[0]
				req = f.PlanReplacement(c, voting[0], others[0], false)
			}
			_, err := f.TryChangeQuorum(c, req)
			heal()
			if err != nil {
				t.Logf("round %d: %s: %v", round, what, err) // rejected, or the outcome is unknown
			} else {
				done++
			}
			c.Close()

			// Whatever the outcome, the voters in trust.json, those in Raft and the hosts that act as voters become the same.
			f.Await(2*time.Minute, "trust.json and Raft agree: "+what, func() bool {
				l := f.Leader()
				if l == "" {
					return false
				}
				trust := f.Nodes[l].Voter().Store().Trust()
				for _, name := range all {
					m := f.Nodes[name].Voter()
					votes := slices.ContainsFunc(trust.Voters, func(v identity.TrustVoter) bool { return v.Node == f.Nodes[name].ID() })
					if votes != slices.Contains(f.RaftVoters(l), name) || votes != (m != nil) {
						return false
					}
				}
				return true
			})
		}
		end()
		load.Wait()

		last := f.Nodes[f.AwaitLeader()].Voter()
		_, err := last.StateWriter.Read(t.Context(), false)
		testcheck.NoError(t, err)

		lost := 0
		for _, id := range acknowledged {
			if last.Member.FSM.Store().Activation(id) == nil {
				lost++
			}
		}
		if lost > 0 {
			t.Errorf("%d of %d acknowledged requests are lost, want none", lost, len(acknowledged))
		}
		if done < rounds/2 {
			t.Errorf("%d of %d changes were made, want at least half", done, rounds)
		}
		t.Logf("%d changes, %d terms, %d requests acknowledged, %d lost", done, len(leaders), len(acknowledged), lost)
	})
}

// TestLostVotersReturnLate restarts a recovered fleet's lost voters after their certificates
// have expired, the survivor has stopped voting, or they were removed. They are a majority
// according to their own logs, and must not form a second fleet.
func TestLostVotersReturnLate(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	const month = 31 * 24 * time.Hour
	for _, tc := range []struct {
		name        string
		off         time.Duration // how long the lost voters were offline
		meanwhile   func(f *sim.Fleet, c *client.Client)
		partitioned bool // the lost voters start partitioned from the others
	}{
		{name: "after a month", off: month},
		{name: "after a month, apart", off: month, partitioned: true},
		{name: "the survivor was replaced", meanwhile: func(f *sim.Fleet, c *client.Client) {
			f.ChangeQuorum(c, f.PlanReplacement(c, "n1", "n4", false))
		}},
		{name: "they were removed, after a month", off: month, meanwhile: func(f *sim.Fleet, c *client.Client) {
			for _, name := range []string{"n2", "n3"} {
				f.CallWith(c, "DeregisterManagedInstance", ssm.DeregisterManagedInstanceRequest{InstanceId: string(f.ID(name))}, nil)
			}
		}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := sim.New(t, 3, 1)
				defer f.StopAll()

				for _, name := range []string{"n1", "n2", "n3"} {
					f.Crash(name)
				}
				_, err := f.TryRecover("n1", false)
				testcheck.NoError(t, err)
				f.Start("n1")
				f.Await(time.Minute, "the survivor decides alone", f.VotersAre("n1"))
				f.Credential.Addresses = []string{f.Address("n1"), f.Address("n4")}

				// The recovered fleet moves on while n2 and n3 are off.
				if tc.meanwhile != nil {
					c := f.Client()
					tc.meanwhile(f, c)
					c.Close()
				}
				f.Crash("n1")
				f.Crash("n4")
				for _, name := range []string{"n1", "n2", "n3", "n4", sim.Operator} {
					f.SetSkew(name, tc.off)
				}
				f.Start("n1")
				f.Start("n4")
				f.Await(time.Minute, "the fleet decides", func() bool { return f.Leader() != "" })

				lost := []*memnet.Host{f.Hosts["n2"], f.Hosts["n3"]}
				if tc.partitioned {
					f.Net.Partition(lost, []*memnet.Host{f.Hosts["n1"], f.Hosts["n4"]})
				}
				f.Start("n2")
				f.Start("n3")
				if tc.partitioned {
					f.Await(time.Minute, "the lost voters form a quorum of their own", func() bool {
						_, err := createActivationVia(f, "n2")
						return err == nil
					})
					f.Net.HealAll()
					time.Sleep(30 * time.Second)
				}

				// Now that they can reach the fleet, they accept no write.
				for range 30 {
					for _, name := range []string{"n2", "n3"} {
						if id, err := createActivationVia(f, name); err == nil {
							t.Fatalf("%s acknowledged %s, which is not in the fleet; want a refusal", name, id)
						}
					}
					time.Sleep(time.Second)
				}
				for _, name := range []string{"n2", "n3"} {
					n := f.Nodes[name]
					if retired := n.QuorumRole.Retired.Load(); n.Voter() != nil || retired == nil || !retired.Fenced {
						t.Errorf("%s has the role %s and retired as %+v, want a fenced agent", name, n.FleetView.Role(), retired)
					}
				}
			})
		})
	}
}

// TestRecoveredTwice recovers a fleet from a second host because the first died right after
// its own recovery. If the first returns, it must be fenced.
func TestRecoveredTwice(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 3, 0)
		defer f.StopAll()
		for _, name := range []string{"n1", "n2", "n3"} {
			f.Crash(name)
		}

		first, err := f.TryRecover("n1", false)
		testcheck.NoError(t, err)
		second, err := f.TryRecover("n2", true)
		testcheck.NoError(t, err)
		if second.Epoch <= first.Epoch {
			t.Errorf("the second recovery has epoch %d, want more than the first one's %d", second.Epoch, first.Epoch)
		}

		f.Start("n2")
		f.Await(time.Minute, "n2 decides alone", f.VotersAre("n2"))
		f.Start("n1")
		for range 30 {
			if id, err := createActivationVia(f, "n1"); err == nil {
				t.Fatalf("n1 acknowledged %s, which is not in the fleet; want a refusal", id)
			}
			time.Sleep(time.Second)
		}
		n1 := f.Nodes["n1"]
		if retired := n1.QuorumRole.Retired.Load(); retired == nil || !retired.Fenced {
			t.Errorf("n1 has the role %s and retired as %+v, want it fenced", n1.FleetView.Role(), retired)
		}

		// It warns for as long as it keeps its old log.
		if ws := n1.LocalStatus().Warnings; !includesCode(ws, warning.Fenced.Code) {
			t.Errorf("n1 warns of %+v, want %s", ws, warning.Fenced.Code)
		}
		testcheck.NoError(t, os.RemoveAll(filepath.Join(f.DataDir("n1"), enrollment.RetiredDir)))
		if ws := n1.LocalStatus().Warnings; includesCode(ws, warning.Fenced.Code) {
			t.Errorf("n1 warns of %+v after its old log was deleted, want no %s", ws, warning.Fenced.Code)
		}
	})
}

// TestAddRightAfterRecovery makes a host eligible before it has learned of a recovery. It must
// not consider itself fenced when it does.
func TestAddRightAfterRecovery(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 3, 1)
		defer f.StopAll()
		for _, name := range []string{"n1", "n2", "n3"} {
			f.Crash(name)
		}
		_, err := f.TryRecover("n1", false)
		testcheck.NoError(t, err)
		dir, info, err := enrollment.OpenDir(f.DataDir("n1"))
		testcheck.NoError(t, err)
		trust, err := dir.Trust(info.Root())
		testcheck.NoError(t, err)

		// n1 stays off, so n4 gets its quorum certificates before it can hear of the recovery.
		n := f.Nodes["n4"]
		candidate, err := n.QuorumRole.Candidate(false)
		testcheck.NoError(t, err)
		req := f.SignPlan(voterplan.PlanAddition(trust, [][]byte{candidate}, f.AgentKey))
		err = n.Membership.InstallQuorum(t.Context(), &rpc.InstallQuorumRequest{
			QuorumCert: req.Candidates[0].QuorumCertificate, IssuerCert: req.Candidates[0].IssuerCertificate, Trust: trust.Raw(),
		})
		testcheck.NoError(t, err)
		testcheck.NoError(t, n.TrustStore.Adopt(trust.Raw())) // as the next heartbeat would
		time.Sleep(10 * time.Second)

		if n.Voter() == nil || n.QuorumRole.Retired.Load() != nil {
			t.Errorf("n4 has the role %s and retired as %+v, want a quorum member", n.FleetView.Role(), n.QuorumRole.Retired.Load())
		}
	})
}

// TestNotOutsideYet gives a host quorum certificates before it is in the Raft configuration.
// It must not ask whether it was removed: a delayed response would make it retire its keys
// after being added, and the quorum change would never finish.
func TestNotOutsideYet(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 1, 1)
		defer f.StopAll()
		c := f.Client()
		defer c.Close()
		trust := f.Trust(c)
		req := f.SignPlan(voterplan.PlanAddition(trust, [][]byte{f.Candidate(c, "n2", false)}, f.AgentKey))

		n := f.Nodes["n2"]
		err := n.Membership.InstallQuorum(t.Context(), &rpc.InstallQuorumRequest{
			QuorumCert: req.Candidates[0].QuorumCertificate, IssuerCert: req.Candidates[0].IssuerCertificate, Trust: trust.Raw(),
		})
		testcheck.NoError(t, err)
		_, err = n.Heartbeat(t.Context(), f.ID("n1"))
		testcheck.NoError(t, err)
		time.Sleep(10 * time.Second)

		if n.Voter() == nil || n.RaftMember().AddedToRaft() {
			t.Fatalf("n2 has the role %s and retired as %+v, want a quorum member that is not in Raft yet",
				n.FleetView.Role(), n.QuorumRole.Retired.Load())
		}

		f.ChangeQuorum(c, req)
		f.Await(time.Minute, "n2 is added to Raft", func() bool { return n.RaftMember() != nil && n.RaftMember().AddedToRaft() })
	})
}

// A voter that stops during an election must not tell clients that the quorum is lost.
func TestStoppingVoterIsOnlyUnavailable(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 3, 0)
		defer f.StopAll()
		f.Crash("n2")
		f.Crash("n3")
		time.Sleep(10 * time.Second)

		ctx, stop := context.WithCancel(t.Context())
		time.AfterFunc(50*time.Millisecond, stop)
		_, err := f.Nodes["n1"].Voter().StateWriter.Enrol(ctx, nil)

		testcheck.Error(t, err, fleet.Unavailable, "stopped waiting")
	})
}

// TestQuorumAddIsFinishedByTheNextLeader crashes the leader right after the new trust.json is
// committed. The next leader must promote the new voters: the operator cannot retry, because
// trust.json already lists them.
func TestQuorumAddIsFinishedByTheNextLeader(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 1, 2)
		defer f.StopAll()
		c := f.Client()
		defer c.Close()
		req := f.PlanGrowth(c, 3)

		answered := make(chan error, 1)
		go func() { answered <- c.Call(t.Context(), "ChangeQuorum", req, nil) }()
		first := f.Nodes["n1"].Voter()
		for first.Member.FSM.Store().Trust().Version < 2 {
			select {
			case <-first.Member.FSM.Store().WatchTrust():
			case <-time.After(time.Minute):
				t.Fatal("the new trust.json was not committed")
			}
		}
		f.Crash("n1")
		<-answered // the result does not matter
		f.Start("n1")

		deadline := time.Now().Add(5 * time.Minute)
		for {
			servers, err := f.Nodes["n1"].RaftMember().Raft.Servers()
			testcheck.NoError(t, err)
			voters := 0
			for _, s := range servers {
				if s.Voter {
					voters++
				}
			}
			if voters == 3 {
				break
			}
			if time.Now().After(deadline) {
				t.Fatalf("Raft has %d voters five minutes after the crash, want 3", voters)
			}
			time.Sleep(time.Second)
		}

		c2 := f.Client()
		defer c2.Close()
		id := f.Send(c2)
		f.CheckInvariants(id)
	})
}

// TestQuorumAddIsRepeatedWhileItRuns retries a request while the original is still running, as
// a client does after a broken connection. The retry must get the same result rather than a
// conflict.
func TestQuorumAddIsRepeatedWhileItRuns(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 1, 2)
		defer f.StopAll()
		c := f.Client()
		defer c.Close()
		req := f.PlanGrowth(c, 3)

		const times = 3
		answered := make(chan error, times)
		for range times {
			go func() {
				var done fleet.ChangeQuorumResult
				err := c.Call(t.Context(), "ChangeQuorum", req, &done)
				if err == nil && len(done.Voters) != 3 {
					err = fmt.Errorf("%d voters in the answer", len(done.Voters))
				}
				answered <- err
			}()
		}

		for range times {
			if err := <-answered; err != nil {
				t.Errorf("a request failed with %v, want each to report 3 voters", err)
			}
		}
	})
}
