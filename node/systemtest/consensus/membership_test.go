package node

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
	"fleet/node/spec/warning"
	"fleet/node/ssm"
)

// rootKey opens the root-key file.
func (b *simulation) rootKey() (*identity.RootKeyFile, identity.PrivateKey) {
	b.t.Helper()
	file, root, err := identity.OpenRootKeyFile(filepath.Join(b.dir, "root.key"), nil)
	if err != nil {
		b.t.Fatal(err)
	}
	return file, root
}

// trust fetches the fleet's current trust.json.
func (b *simulation) trust(c *client.Client) *identity.Trust {
	b.t.Helper()
	_, root := b.rootKey()
	var got fleet.GetTrustResult
	b.mustCall(c, "GetTrust", fleet.GetTrustRequest{}, &got)
	trust, err := identity.ParseTrust(got.Trust, root.Public())
	if err != nil {
		b.t.Fatal(err)
	}
	return trust
}

func (b *simulation) candidate(c *client.Client, name string, newIssuer bool) []byte {
	b.t.Helper()
	var got fleet.GetCandidateResult
	if err := c.Call(b.t.Context(), "GetCandidate", fleet.GetCandidateRequest{InstanceId: b.id(name), NewIssuer: newIssuer}, &got); err != nil {
		b.t.Fatalf("candidate %s: %v", name, err)
	}
	return got.Candidate
}

// id returns a host's ID, even if the host is not running.
func (b *simulation) id(name string) fleet.NodeID {
	b.t.Helper()
	_, info, err := enrollment.OpenDir(b.data(name))
	if err != nil {
		b.t.Fatal(err)
	}
	return info.Node
}

func (b *simulation) keyOf(id fleet.NodeID) (fleet.PublicKey, error) {
	for name := range b.hosts {
		dir, info, err := enrollment.OpenDir(b.data(name))
		if err == nil && info.Node == id {
			agent, err := dir.LoadIdentity(enrollment.Agent)
			return agent.Key.Public(), err
		}
	}
	return fleet.PublicKey{}, fmt.Errorf("no host %s", id)
}

// sign signs a quorum change plan with the root key.
func (b *simulation) sign(plan *voterplan.Plan, err error) *fleet.ChangeQuorumRequest {
	b.t.Helper()
	if err != nil {
		b.t.Fatal(err)
	}
	file, root := b.rootKey()
	req, err := plan.Sign(root, file, time.Now())
	if err != nil {
		b.t.Fatal(err)
	}
	return req
}

func (b *simulation) change(c *client.Client, req *fleet.ChangeQuorumRequest) (*fleet.ChangeQuorumResult, error) {
	var done fleet.ChangeQuorumResult
	return &done, c.Call(b.t.Context(), "ChangeQuorum", req, &done)
}

func (b *simulation) mustChange(c *client.Client, req *fleet.ChangeQuorumRequest) {
	b.t.Helper()
	if _, err := b.change(c, req); err != nil {
		b.t.Fatalf("change of the quorum: %v", err)
	}
}

func (b *simulation) removeVoters(c *client.Client, names ...string) *fleet.ChangeQuorumRequest {
	b.t.Helper()
	var ids []fleet.NodeID
	for _, name := range names {
		ids = append(ids, b.id(name))
	}
	return b.sign(voterplan.PlanRemoval(b.trust(c), ids, false, time.Now()))
}

func (b *simulation) replaceVoter(c *client.Client, old, by string, compromised bool) *fleet.ChangeQuorumRequest {
	b.t.Helper()
	return b.sign(voterplan.PlanReplacement(b.trust(c), b.id(old), b.candidate(c, by, false), b.keyOf, compromised, time.Now()))
}

// wait waits for a condition in virtual time.
func (b *simulation) wait(limit time.Duration, what string, cond func() bool) {
	b.t.Helper()
	for deadline := time.Now().Add(limit); !cond(); time.Sleep(100 * time.Millisecond) {
		if time.Now().After(deadline) {
			b.t.Fatalf("not within %s: %s", limit, what)
		}
	}
}

// voting returns the names of the voters in a host's Raft configuration.
func (b *simulation) voting(name string) []string {
	m := b.nodes[name].voter.Load()
	if m == nil {
		return nil
	}
	servers, err := m.Member.Raft.Servers()
	if err != nil {
		return nil
	}
	var names []string
	for _, s := range servers {
		if s.Voter {
			for other := range b.hosts {
				if b.id(other) == s.ID {
					names = append(names, other)
				}
			}
		}
	}
	slices.Sort(names)
	return names
}

func (b *simulation) votes(want ...string) func() bool {
	return func() bool {
		l := b.leader()
		return l != "" && slices.Equal(b.voting(l), want)
	}
}

// connectedTo reports whether a host has a connection to a peer with the given role.
func (b *simulation) connectedTo(name string, peer fleet.NodeID, role fleet.Role) bool {
	for _, c := range b.nodes[name].transport.Open() {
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
		b := newSimulation(t, 5, 1)
		defer b.stopAll()
		c := b.client()
		defer c.Close()
		leader := b.awaitLeader("")
		other := "n1"
		if leader == other {
			other = "n2"
		}
		req := b.removeVoters(c, leader, other)
		began := time.Now()
		b.mustChange(c, req)
		stay := []string{}
		for _, name := range []string{"n1", "n2", "n3", "n4", "n5"} {
			if name != leader && name != other {
				stay = append(stay, name)
			}
		}
		if !b.votes(stay...)() {
			t.Errorf("%v vote, want %v", b.voting(b.leader()), stay)
		}
		b.mustChange(c, req) // the request is idempotent
		for _, gone := range []string{leader, other} {
			b.wait(30*time.Second-time.Since(began), gone+" is an ordinary host that no host speaks with as of the quorum", func() bool {
				if b.nodes[gone].voter.Load() != nil || b.nodes[gone].fleetView.Role() != fleet.RoleNameAgent {
					return false
				}
				for name := range b.hosts {
					if b.connectedTo(name, b.id(gone), fleet.RoleQuorum) {
						return false
					}
				}
				return true
			})
			if ws := b.nodes[gone].LocalStatus().Warnings; slices.ContainsFunc(ws, func(w fleet.Warning) bool { return w.Code == warning.Fenced.Code }) {
				t.Errorf("%s warns as if the fleet had been recovered: %+v", gone, ws)
			}
		}
		id := b.mustSend(c)
		if counts := b.checkInvariants(id); counts[fleet.Success] != 6 {
			t.Errorf("after 5 became 3: %v", counts)
		}
		// Certificates issued by a removed voter stay valid for a week.
		trust := b.trust(c)
		for _, i := range trust.Issuers {
			wantUntil := !slices.ContainsFunc(trust.Voters, func(v identity.TrustVoter) bool { return v.Node == i.Node })
			if (i.Until != 0) != wantUntil || wantUntil && time.Until(time.Unix(0, i.Until)) > voterplan.IssuerOverlap {
				t.Errorf("issuing key of %s until %d", i.Node, i.Until)
			}
		}
		// Removed voters can be added again, with new keys and a new log.
		b.mustChange(c, b.sign(voterplan.PlanAddition(b.trust(c), [][]byte{b.candidate(c, leader, false), b.candidate(c, other, false)}, b.keyOf)))
		if len(b.voting(b.leader())) != 5 {
			t.Errorf("%v vote after the two came back", b.voting(b.leader()))
		}
		b.mustChange(c, b.removeVoters(c, leader, other))
		b.wait(30*time.Second, "they are ordinary hosts again", func() bool {
			return b.nodes[leader].voter.Load() == nil && b.nodes[other].voter.Load() == nil
		})
		last := stay[0]
		b.mustChange(c, b.removeVoters(c, stay[1], stay[2]))
		b.wait(30*time.Second, "one voter is left", b.votes(last))
		id = b.mustSend(c)
		if counts := b.checkInvariants(id); counts[fleet.Success] != 6 {
			t.Errorf("after 3 became 1: %v", counts)
		}
	})
}

// TestQuorumReplace replaces a voter under load: a live one, the leader, a dead one, and the only one.
func TestQuorumReplace(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	for _, tc := range []struct {
		name   string
		voters int
		old    func(b *simulation) string
	}{
		{"a follower", 3, func(b *simulation) string {
			if b.awaitLeader("") == "n2" {
				return "n3"
			}
			return "n2"
		}},
		{"the leader", 3, func(b *simulation) string { return b.awaitLeader("") }},
		{"a dead one", 3, func(b *simulation) string {
			b.crash("n3")
			b.awaitLeader("")
			return "n3"
		}},
		{"the only one", 1, func(*simulation) string { return "n1" }},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := newSimulation(t, tc.voters, 2)
				defer b.stopAll()
				by := fmt.Sprintf("n%d", tc.voters+1)
				b.cred.Addresses = append(b.cred.Addresses, b.addr(by))
				c := b.client()
				defer c.Close()
				old := tc.old(b)
				id := b.mustSend(c)
				before := b.trust(c).Version
				b.mustChange(c, b.replaceVoter(c, old, by, false))
				want := []string{by}
				for i := range tc.voters {
					if name := fmt.Sprintf("n%d", i+1); name != old {
						want = append(want, name)
					}
				}
				slices.Sort(want)
				b.wait(30*time.Second, strings.Join(want, ", ")+" vote", b.votes(want...))
				if v := b.trust(c).Version; v != before+1 {
					t.Errorf("trust.json went from version %d to %d", before, v)
				}
				if b.nodes[old] == nil {
					b.start(old) // the old voter must discover that it was replaced
				}
				b.wait(time.Minute, old+" is an ordinary host", func() bool { return b.nodes[old].voter.Load() == nil })
				b.checkInvariants(id)
				id = b.mustSend(c)
				if counts := b.checkInvariants(id); counts[fleet.Success] != tc.voters+2 {
					t.Errorf("after the replacement: %v", counts)
				}
			})
		})
	}
}

// TestQuorumChangeIsRefused checks that a change is rejected if it would leave no reachable majority.
func TestQuorumChangeIsRefused(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newSimulation(t, 5, 0)
		defer b.stopAll()
		c := b.client()
		defer c.Close()
		leader := b.awaitLeader("")
		others := slices.DeleteFunc([]string{"n1", "n2", "n3", "n4", "n5"}, func(name string) bool { return name == leader })
		b.crash(others[0])
		b.crash(others[1])
		req := b.removeVoters(c, others[2], others[3])
		before := b.trust(c).Version
		_, err := b.change(c, req)
		if fleet.KindOf(err) != fleet.Conflict || !strings.Contains(err.Error(), "voters would be reachable") || !strings.Contains(fleet.HintOf(err), "--force") {
			t.Errorf("removing two of the three reachable voters: %v", err)
		}
		if v := b.trust(c).Version; v != before {
			t.Errorf("trust.json version %d was committed despite the error", v)
		}
		// The two offline voters can be removed.
		b.mustChange(c, b.removeVoters(c, others[0], others[1]))
		if len(b.voting(b.leader())) != 3 {
			t.Errorf("voters = %v, want 3", b.voting(b.leader()))
		}
		b.start(others[0])
		b.start(others[1])
	})
}

// TestQuorumRemoveIsFinishedByTheNextLeader crashes the leader right after it commits a
// trust.json that removes two voters.
func TestQuorumRemoveIsFinishedByTheNextLeader(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newSimulation(t, 5, 0)
		defer b.stopAll()
		c := b.client()
		defer c.Close()
		leader := b.awaitLeader("")
		others := slices.DeleteFunc([]string{"n1", "n2", "n3", "n4", "n5"}, func(name string) bool { return name == leader })
		req := b.removeVoters(c, others[0], others[1])
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		answered := make(chan error, 1)
		go func() { answered <- c.Call(ctx, "ChangeQuorum", req, nil) }()
		m := b.nodes[leader].voter.Load()
		for version := m.Store().Trust().Version; m.Store().Trust().Version == version; {
			select {
			case <-m.Store().WatchTrust():
			case <-time.After(time.Minute):
				t.Fatal("the new trust.json was not committed")
			}
		}
		b.crash(leader)
		<-answered // the result does not matter
		want := append([]string{leader}, others[2:]...)
		slices.Sort(want)
		b.wait(time.Minute, "those of trust.json vote", b.votes(want...))
		b.start(leader)
		b.wait(time.Minute, "they are ordinary hosts", func() bool {
			return b.nodes[others[0]].voter.Load() == nil && b.nodes[others[1]].voter.Load() == nil
		})
	})
}

// TestTwoChangesAtOnce has two operators change the same version of trust.json. The second
// change must not undo the first.
func TestTwoChangesAtOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newSimulation(t, 3, 2)
		defer b.stopAll()
		c := b.client()
		defer c.Close()
		first, second := b.replaceVoter(c, "n2", "n4", false), b.replaceVoter(c, "n3", "n5", false)
		b.mustChange(c, first)
		if _, err := b.change(c, second); fleet.KindOf(err) != fleet.Conflict || !strings.Contains(fleet.HintOf(err), "run the command again") {
			t.Errorf("the second change: %v", err)
		}
		b.wait(time.Minute, "what the first decided stands", b.votes("n1", "n3", "n4"))
		b.mustChange(c, first) // a retry does not count as a second change
		b.mustChange(c, b.replaceVoter(c, "n3", "n5", false))
		b.wait(time.Minute, "both are decided", b.votes("n1", "n4", "n5"))
	})
}

// recover recovers the fleet from a stopped host.
func (b *simulation) recover(name string, force bool) (*enrollment.Recovered, error) {
	b.t.Helper()
	file, root := b.rootKey()
	r, err := enrollment.RecoverFleet(b.t.Context(), enrollment.RecoverOptions{
		DataDir: b.data(name), Root: root, File: file, Force: force, Now: b.clock(name), Dial: b.hosts[name].DialContext,
		Confirm: func(*enrollment.Recoverable) error { return nil },
	})
	if err != nil {
		return nil, err
	}
	return r, file.NoteTrust(r.TrustVersion)
}

// ask sends a CreateActivation request through one quorum member, and returns the activation's ID.
func (b *simulation) ask(name string) (fleet.ActivationID, error) { return b.askNode(b.nodes[name]) }

func (b *simulation) askNode(n *Node) (fleet.ActivationID, error) {
	m := n.voter.Load()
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
	proof := identity.SignProof(b.cred.Key, identity.Proof{
		Fleet: b.cred.Fleet, Operator: b.cred.Operator, Key: b.cred.Key.Public().ID(), Operation: "CreateActivation",
		Body: fleet.Sum(body), Nonce: [16]byte(key[:16]), NotAfter: b.clock(operators)().Add(5 * time.Minute).UnixNano(),
	})
	ctx, cancel := context.WithTimeout(b.t.Context(), 5*time.Second)
	defer cancel()
	answer, err := m.Control.Mutate(ctx, "CreateActivation", body, proof)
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
		b := newSimulation(t, 3, 1)
		defer b.stopAll()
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
			// Crash one voter early, so that the voters' logs differ.
			if round%2 == 0 {
				b.crash(lost[0])
				b.awaitLeader("")
				if _, err := b.ask(survivor); err != nil {
					t.Fatal(err)
				}
			} else {
				b.net.Isolate(b.hosts[survivor])
				b.wait(time.Minute, "the others decide without the survivor", func() bool {
					_, err := b.ask(lost[1])
					return err == nil
				})
				b.crash(lost[0])
			}
			b.crash(lost[1])
			b.net.HealAll()
			b.wait(time.Minute, "the survivor leads no more", func() bool { return !b.nodes[survivor].Leads() })
			if _, err := b.recover(survivor, false); fleet.KindOf(err) != fleet.Conflict {
				t.Fatalf("recovery of a host that runs: %v", err)
			}
			previous := b.nodes[survivor].Trust().Epoch
			b.crash(survivor)
			r, err := b.recover(survivor, false)
			if err != nil {
				t.Fatal(err)
			}
			if r.Epoch <= previous || len(r.Voters) != 2 {
				t.Errorf("round %d: %+v", round, r)
			}
			b.start(survivor)
			b.wait(time.Minute, "the survivor decides alone", b.votes(survivor))
			acknowledged := []fleet.ActivationID{}
			note := func(name string) {
				if id, err := b.ask(name); err == nil {
					acknowledged = append(acknowledged, id)
				}
			}
			note(survivor)
			if ws := b.nodes[survivor].LocalStatus().Warnings; !slices.ContainsFunc(ws, func(w fleet.Warning) bool { return w.Code == warning.Recovered.Code }) {
				t.Errorf("the survivor does not warn: %+v", ws)
			}
			partitioned := round%3 == 2
			if partitioned {
				b.net.Isolate(b.hosts[survivor])
			}
			for _, name := range lost {
				b.start(name)
			}
			if partitioned {
				time.Sleep(30 * time.Second)
				b.net.HealAll()
				time.Sleep(2 * votertrust.PushInterval)
			}
			for range 20 {
				for _, name := range all {
					note(name)
				}
				time.Sleep(time.Second)
			}
			b.wait(30*time.Second, "the lost ones are ordinary hosts", func() bool {
				return b.nodes[lost[0]].voter.Load() == nil && b.nodes[lost[1]].voter.Load() == nil
			})
			for _, name := range lost {
				if ws := b.nodes[name].LocalStatus().Warnings; slices.ContainsFunc(ws, func(w fleet.Warning) bool { return w.Code == warning.Fenced.Code }) {
					fenced++
				}
			}
			store := b.nodes[survivor].voter.Load().Store()
			for _, id := range acknowledged {
				if store.Activation(id) == nil {
					splits++
					t.Errorf("round %d: an acknowledged write is missing from the fleet", round)
				}
			}
			if len(acknowledged) < 15 {
				t.Errorf("round %d: %d requests were acknowledged", round, len(acknowledged))
			}
			c := b.client()
			b.mustChange(c, b.sign(voterplan.PlanAddition(b.trust(c), [][]byte{b.candidate(c, lost[0], false), b.candidate(c, lost[1], false)}, b.keyOf)))
			b.wait(time.Minute, "three vote again", b.votes(all...))
			if ws := b.nodes[survivor].LocalStatus().Warnings; slices.ContainsFunc(ws, func(w fleet.Warning) bool { return w.Code == warning.Recovered.Code }) {
				t.Errorf("the warning remains with three voters: %+v", ws)
			}
			id := b.mustSend(c)
			if counts := b.checkInvariants(id); counts[fleet.Success] != 4 {
				t.Errorf("round %d: %v", round, counts)
			}
			t.Logf("round %d: %s recovered, %d requests acknowledged", round, survivor, len(acknowledged))
			c.Close()
		}
		if fenced != 2*rounds {
			t.Errorf("%d of %d hosts that came back said that they are fenced", fenced, 2*rounds)
		}
		t.Logf("%d recoveries, %d hosts came back fenced, %d split brains", rounds, fenced, splits)
	})
}

// TestQuorumRecoverRefuses checks that recovery is rejected if it would cause a split brain or
// there is no state to recover.
func TestQuorumRecoverRefuses(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newSimulation(t, 3, 1)
		defer b.stopAll()
		b.awaitLeader("")
		refused := func(name, want string) {
			t.Helper()
			if _, err := b.recover(name, false); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("recovery of %s: %v; want %q", name, err, want)
			}
		}
		b.crash("n4")
		refused("n4", "this host is not a voter")
		b.crash("n3")
		refused("n3", "still has a quorum: this host and n1, n2 form a majority of the 3 voters")
		b.crash("n2")
		refused("n2", "still has a quorum: this host and n1 form a majority of the 3 voters")
		b.crash("n1")
		b.skew("n1", -time.Hour)
		refused("n1", "this host's clock shows")
		b.skew("n1", 0)
		before, err := b.recover("n1", false)
		if err != nil {
			t.Fatal(err)
		}
		// Try a second recovery from a voter that is unaware of the first.
		refused("n2", "this host is out of date")
		again, err := b.recover("n1", false) // a retry, as if the caller had been interrupted after the recovery finished
		if err != nil || again.Epoch <= before.Epoch {
			t.Errorf("the same host again: %+v, %v", again, err)
		}
		b.start("n1")
		b.wait(time.Minute, "n1 decides alone", b.votes("n1"))
		for _, name := range []string{"n2", "n3", "n4"} {
			b.start(name)
		}
		c := b.client()
		defer c.Close()
		id := b.mustSend(c)
		if counts := b.checkInvariants(id); counts[fleet.Success] != 4 {
			t.Errorf("after the recovery: %v", counts)
		}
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
		b := newSimulation(t, 3, 2)
		defer b.stopAll()
		all := []string{"n1", "n2", "n3", "n4", "n5"}
		for _, name := range all {
			if !slices.Contains(b.cred.Addresses, b.addr(name)) {
				b.cred.Addresses = append(b.cred.Addresses, b.addr(name))
			}
		}
		// The load generator uses a copy of the running hosts. Waiting under a lock that it needs
		// would stop virtual time.
		var running atomic.Pointer[map[string]*Node]
		publish := func(but string) {
			nodes := maps.Clone(b.nodes)
			delete(nodes, but)
			running.Store(&nodes)
		}
		publish("")
		var mu sync.Mutex // guards what follows
		var acknowledged []fleet.ActivationID
		leaders := map[uint64]string{} // used by one goroutine until it has ended
		ctx, end := context.WithCancel(t.Context())
		var load sync.WaitGroup
		for i := range all {
			load.Go(func() {
				for tick := 0; ctx.Err() == nil; tick++ {
					n := (*running.Load())[all[(i+tick)%len(all)]]
					if n != nil && n.voter.Load() != nil {
						if id, err := b.askNode(n); err == nil {
							mu.Lock()
							acknowledged = append(acknowledged, id)
							mu.Unlock()
						}
					}
					time.Sleep(300 * time.Millisecond)
				}
			})
		}
		load.Go(func() {
			for ctx.Err() == nil {
				for name, n := range *running.Load() {
					if m := n.voter.Load(); m != nil && m.Member.Raft.IsLeader() {
						term := m.Member.Raft.Stats().Term
						if other := leaders[term]; other != "" && other != name {
							t.Errorf("%s and %s lead in term %d", other, name, term)
						}
						leaders[term] = name
					}
				}
				time.Sleep(50 * time.Millisecond)
			}
		})
		done := 0
		for round := range rounds {
			c := b.client()
			var voting []string
			for _, v := range b.trust(c).Voters {
				for _, name := range all {
					if b.id(name) == v.Node {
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
				b.crash(voting[0])
				heal = func() {
					b.start(voting[0])
					publish("")
				}
			case sick == 1 && b.leader() != voting[0]: // the outgoing voter is partitioned
				var rest []*memnet.Host
				for _, name := range all {
					if name != voting[0] {
						rest = append(rest, b.hosts[name])
					}
				}
				b.net.Partition([]*memnet.Host{b.hosts[voting[0]]}, rest)
				heal = b.net.HealAll
			}
			b.awaitLeader("")
			var req *fleet.ChangeQuorumRequest
			var what string
			switch {
			case len(voting) == 5:
				what = "remove " + voting[0] + " " + voting[1]
				req = b.removeVoters(c, voting[0], voting[1])
			case rand.N(3) == 0:
				what = "add " + strings.Join(others, " ")
				req = b.sign(voterplan.PlanAddition(b.trust(c), [][]byte{b.candidate(c, others[0], false), b.candidate(c, others[1], false)}, b.keyOf))
			default:
				what = "replace " + voting[0] + " by " + others[0]
				req = b.replaceVoter(c, voting[0], others[0], false)
			}
			_, err := b.change(c, req)
			heal()
			if err != nil {
				t.Logf("round %d: %s: %v", round, what, err) // rejected, or the outcome is unknown
			} else {
				done++
			}
			c.Close()
			b.wait(2*time.Minute, "trust.json and Raft agree: "+what, func() bool {
				l := b.leader()
				if l == "" {
					return false
				}
				trust := b.nodes[l].voter.Load().Store().Trust()
				for _, name := range all {
					m := b.nodes[name].voter.Load()
					votes := slices.ContainsFunc(trust.Voters, func(v identity.TrustVoter) bool { return v.Node == b.nodes[name].ID() })
					if votes != slices.Contains(b.voting(l), name) || votes != (m != nil) {
						return false
					}
				}
				return true
			})
		}
		end()
		load.Wait()
		last := b.nodes[b.awaitLeader("")].voter.Load()
		if _, err := last.Control.Read(t.Context(), false); err != nil {
			t.Fatal(err)
		}
		lost := 0
		for _, id := range acknowledged {
			if last.Member.FSM.Store().Activation(id) == nil {
				lost++
			}
		}
		if lost > 0 || done < rounds/2 {
			t.Errorf("%d of %d acknowledged requests are lost, %d of %d changes were made", lost, len(acknowledged), done, rounds)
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
		meanwhile   func(b *simulation, c *client.Client)
		partitioned bool // the lost voters start partitioned from the others
	}{
		{name: "after a month", off: month},
		{name: "after a month, apart", off: month, partitioned: true},
		{name: "the survivor was replaced", meanwhile: func(b *simulation, c *client.Client) {
			b.mustChange(c, b.replaceVoter(c, "n1", "n4", false))
		}},
		{name: "they were removed, after a month", off: month, meanwhile: func(b *simulation, c *client.Client) {
			for _, name := range []string{"n2", "n3"} {
				b.mustCall(c, "DeregisterManagedInstance", ssm.DeregisterManagedInstanceRequest{InstanceId: string(b.id(name))}, nil)
			}
		}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := newSimulation(t, 3, 1)
				defer b.stopAll()
				for _, name := range []string{"n1", "n2", "n3"} {
					b.crash(name)
				}
				if _, err := b.recover("n1", false); err != nil {
					t.Fatal(err)
				}
				b.start("n1")
				b.wait(time.Minute, "the survivor decides alone", b.votes("n1"))
				b.cred.Addresses = []string{b.addr("n1"), b.addr("n4")}
				if tc.meanwhile != nil {
					c := b.client()
					tc.meanwhile(b, c)
					c.Close()
				}
				b.crash("n1")
				b.crash("n4")
				for _, name := range []string{"n1", "n2", "n3", "n4", operators} {
					b.skew(name, tc.off)
				}
				b.start("n1")
				b.start("n4")
				b.wait(time.Minute, "the fleet decides", func() bool { return b.leader() != "" })
				lost := []*memnet.Host{b.hosts["n2"], b.hosts["n3"]}
				if tc.partitioned {
					b.net.Partition(lost, []*memnet.Host{b.hosts["n1"], b.hosts["n4"]})
				}
				b.start("n2")
				b.start("n3")
				if tc.partitioned {
					b.wait(time.Minute, "the lost ones find together", func() bool {
						_, err := b.ask("n2")
						return err == nil
					})
					b.net.HealAll()
					time.Sleep(30 * time.Second)
				}
				for range 30 {
					for _, name := range []string{"n2", "n3"} {
						if id, err := b.ask(name); err == nil {
							t.Fatalf("%s acknowledged %s, which is not in the fleet", name, id)
						}
					}
					time.Sleep(time.Second)
				}
				for _, name := range []string{"n2", "n3"} {
					if n := b.nodes[name]; n.voter.Load() != nil || n.quorumRole.Retired.Load() == nil || !n.quorumRole.Retired.Load().Fenced {
						t.Errorf("%s is %s, and does not say that it is fenced", name, n.fleetView.Role())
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
		b := newSimulation(t, 3, 0)
		defer b.stopAll()
		for _, name := range []string{"n1", "n2", "n3"} {
			b.crash(name)
		}
		first, err := b.recover("n1", false)
		if err != nil {
			t.Fatal(err)
		}
		second, err := b.recover("n2", true)
		if err != nil {
			t.Fatal(err)
		}
		if second.Epoch <= first.Epoch {
			t.Errorf("epoch %d and then %d: neither fences the other", first.Epoch, second.Epoch)
		}
		b.start("n2")
		b.wait(time.Minute, "n2 decides alone", b.votes("n2"))
		b.start("n1")
		for range 30 {
			if id, err := b.ask("n1"); err == nil {
				t.Fatalf("n1 acknowledged %s, which is not in the fleet", id)
			}
			time.Sleep(time.Second)
		}
		if n := b.nodes["n1"]; n.quorumRole.Retired.Load() == nil || !n.quorumRole.Retired.Load().Fenced {
			t.Errorf("n1 is %s, and does not say that it is fenced", n.fleetView.Role())
		}
		warned := func() bool {
			return slices.ContainsFunc(b.nodes["n1"].LocalStatus().Warnings, func(w fleet.Warning) bool { return w.Code == warning.Fenced.Code })
		}
		if !warned() {
			t.Error("n1 does not warn that it is fenced")
		}
		if err := os.RemoveAll(filepath.Join(b.data("n1"), enrollment.RetiredDir)); err != nil {
			t.Fatal(err)
		}
		if warned() {
			t.Error("n1 still warns after its old log was deleted")
		}
	})
}

// TestAddRightAfterRecovery makes a host eligible before it has learned of a recovery. It must
// not consider itself fenced when it does.
func TestAddRightAfterRecovery(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newSimulation(t, 3, 1)
		defer b.stopAll()
		for _, name := range []string{"n1", "n2", "n3"} {
			b.crash(name)
		}
		if _, err := b.recover("n1", false); err != nil {
			t.Fatal(err)
		}
		dir, info, err := enrollment.OpenDir(b.data("n1"))
		if err != nil {
			t.Fatal(err)
		}
		trust, err := dir.Trust(info.Root())
		if err != nil {
			t.Fatal(err)
		}
		n := b.nodes["n4"]
		candidate, err := n.quorumRole.Candidate(false)
		if err != nil {
			t.Fatal(err)
		}
		req := b.sign(voterplan.PlanAddition(trust, [][]byte{candidate}, b.keyOf))
		if err := n.membership.InstallQuorum(t.Context(), &rpc.InstallQuorumRequest{
			QuorumCert: req.Candidates[0].QuorumCertificate, IssuerCert: req.Candidates[0].IssuerCertificate, Trust: trust.Raw(),
		}); err != nil {
			t.Fatal(err)
		}
		if err := n.trustStore.Adopt(trust.Raw()); err != nil { // as the next heartbeat would
			t.Fatal(err)
		}
		time.Sleep(10 * time.Second)
		if n.voter.Load() == nil || n.quorumRole.Retired.Load() != nil {
			t.Errorf("n4 is %s: %+v", n.fleetView.Role(), n.quorumRole.Retired.Load())
		}
	})
}

// TestNotOutsideYet gives a host quorum certificates before it is in the Raft configuration.
// It must not ask whether it was removed: a delayed response would make it retire its keys
// after being added, and the quorum change would never finish.
func TestNotOutsideYet(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newSimulation(t, 1, 1)
		defer b.stopAll()
		c := b.client()
		defer c.Close()
		trust := b.trust(c)
		req := b.sign(voterplan.PlanAddition(trust, [][]byte{b.candidate(c, "n2", false)}, b.keyOf))
		n := b.nodes["n2"]
		if err := n.membership.InstallQuorum(t.Context(), &rpc.InstallQuorumRequest{
			QuorumCert: req.Candidates[0].QuorumCertificate, IssuerCert: req.Candidates[0].IssuerCertificate, Trust: trust.Raw(),
		}); err != nil {
			t.Fatal(err)
		}
		if _, err := n.Heartbeat(t.Context(), b.id("n1")); err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Second)
		if n.voter.Load() == nil || n.raftMember().AddedToRaft() {
			t.Fatalf("n2 is %s before being added to Raft: %+v", n.fleetView.Role(), n.quorumRole.Retired.Load())
		}
		b.mustChange(c, req)
		b.wait(time.Minute, "n2 has its place", func() bool { return n.raftMember() != nil && n.raftMember().AddedToRaft() })
	})
}

// A voter that stops during an election must not tell clients that the quorum is lost.
func TestStoppingVoterIsOnlyUnavailable(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newSimulation(t, 3, 0)
		defer b.stopAll()
		b.crash("n2")
		b.crash("n3")
		time.Sleep(10 * time.Second)
		ctx, stop := context.WithCancel(t.Context())
		time.AfterFunc(50*time.Millisecond, stop)
		_, err := b.nodes["n1"].voter.Load().Control.Enrol(ctx, nil)
		testcheck.Error(t, err, fleet.Unavailable, "stopped waiting")
	})
}
