package commands

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/command/journal"
	"fleet/node/command/runcmd"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/failpoint"
	"fleet/node/lib/testcheck"
	"fleet/node/sim"
	"fleet/node/ssm"
	"fleet/node/trust/ticket"
)

// The kill table lists the required outcome when the leader or a target is killed at each step
// of a command's lifecycle. Runs are counted by the fake processes (sim.Fleet.TimesRun),
// independently of what fleet reports.

// fate is the required outcome of the command on the killed host.
type fate uint8

const (
	runsOnce    fate = iota // Success after one run, or DeliveryTimedOut with no run if the host restarts too late
	interrupted             // Interrupted, and never run again
	kept                    // Success, with the result from before the kill
	cancelled               // Cancelled, whatever it was doing
	byJournal               // one of the first three, depending on the journal
)

// step is one test case: a stage of a command's life with two failpoints. Even rounds kill at
// the first failpoint, and odd rounds at the second.
type step struct {
	name     string
	points   [2]failpoint.Point
	onLeader [2]bool // whether the failpoint is on the leader or on the target
	agent    [2]fate // outcome on the target, if the target is killed
}

var steps = []step{
	{"S1", [2]failpoint.Point{failpoint.Propose, failpoint.Committed}, [2]bool{true, true}, [2]fate{runsOnce, runsOnce}},
	// Dispatch fires for any target.
	{"S2", [2]failpoint.Point{failpoint.Dispatch, failpoint.Dispatch}, [2]bool{true, true}, [2]fate{byJournal, byJournal}},
	{"S4", [2]failpoint.Point{failpoint.Arrived, failpoint.Arrived}, [2]bool{}, [2]fate{runsOnce, runsOnce}},
	{"S5", [2]failpoint.Point{failpoint.Accept, failpoint.Accepted}, [2]bool{}, [2]fate{runsOnce, runsOnce}},
	// The command may have started before the kill.
	{"S6", [2]failpoint.Point{failpoint.Answer, failpoint.Heard}, [2]bool{false, true}, [2]fate{byJournal, byJournal}},
	{"S7", [2]failpoint.Point{failpoint.Start, failpoint.Started}, [2]bool{}, [2]fate{runsOnce, interrupted}},
	{"S8", [2]failpoint.Point{failpoint.Exec, failpoint.Runs}, [2]bool{}, [2]fate{interrupted, interrupted}},
	{"S9", [2]failpoint.Point{failpoint.Exited, failpoint.Exited}, [2]bool{}, [2]fate{interrupted, interrupted}},
	{"S10", [2]failpoint.Point{failpoint.Finish, failpoint.Finished}, [2]bool{}, [2]fate{interrupted, kept}},
	{"S11", [2]failpoint.Point{failpoint.Send, failpoint.Received}, [2]bool{false, true}, [2]fate{kept, byJournal}},
	{"S13", [2]failpoint.Point{failpoint.Decide, failpoint.Decided}, [2]bool{true, true}, [2]fate{byJournal, byJournal}},
	{"S14", [2]failpoint.Point{failpoint.Acknowledge, failpoint.Known}, [2]bool{}, [2]fate{kept, kept}},
	{"S15", [2]failpoint.Point{failpoint.Forget, failpoint.Forgotten}, [2]bool{}, [2]fate{kept, kept}},
	{"cancel", [2]failpoint.Point{failpoint.Cancel, failpoint.Cancelled}, [2]bool{}, [2]fate{interrupted, cancelled}},
}

const (
	theHost   = "n4" // the target that is observed and killed
	otherHost = "n5"
)

// killsPerCell returns FLEET_KILLS, or byDefault if that is not set.
func killsPerCell(t *testing.T, byDefault int) int {
	t.Helper()
	v := os.Getenv("FLEET_KILLS")
	if v == "" {
		return byDefault
	}

	kills, err := strconv.Atoi(v)
	if err != nil || kills < 1 {
		t.Fatalf("FLEET_KILLS is %q, want a positive number", v)
	}
	return kills
}

// TestKillTable kills FLEET_KILLS hosts (default 2) for each cell of the table. FLEET_SEED
// repeats the schedule of an earlier run.
func TestKillTable(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	kills := killsPerCell(t, 2)
	seed := sim.Seed(t)

	for _, p := range failpoint.All {
		if !slices.ContainsFunc(slices.Concat(steps, relaySteps), func(s step) bool { return slices.Contains(s.points[:], p) }) {
			t.Errorf("no cell of the table kills a host at %s, want one for every failpoint", p)
		}
	}

	var total tally
	for i, s := range steps {
		for j, victim := range []string{"leader", "agent"} {
			t.Run(s.name+"/"+victim, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					random := rand.New(rand.NewPCG(seed, uint64(i*2+j)))
					k := &killer{Fleet: sim.New(t, 3, 2), step: s, leader: victim == "leader", rand: random}
					defer k.StopAll()

					for round := range kills {
						k.round(round)
						if t.Failed() {
							t.Fatalf("round %d; to repeat the schedule: FLEET_SEED=%d", round, seed)
						}
					}
					t.Logf("%s", &k.tally)
					total.add(&k.tally)
				})
			})
		}
	}

	t.Logf("in all: %s", &total)
}

// tally counts the outcomes of one cell's kills.
type tally struct {
	kills, powerCuts, commands, doubles, open int
	states                                    map[fleet.InvocationState]int // final states on the killed host
}

func (a *tally) add(b *tally) {
	a.kills += b.kills
	a.powerCuts += b.powerCuts
	a.commands += b.commands
	a.doubles += b.doubles
	a.open += b.open
	for s, n := range b.states {
		a.count(s, n)
	}
}

func (a *tally) count(s fleet.InvocationState, n int) {
	if a.states == nil {
		a.states = map[fleet.InvocationState]int{}
	}
	a.states[s] += n
}

func (a *tally) String() string {
	var states []string
	for s, n := range a.states {
		states = append(states, fmt.Sprintf("%d %s", n, s))
	}
	slices.Sort(states)
	return fmt.Sprintf("%d kills (%d of them power cuts), %d commands, %d double runs, %d unfinished invocations; on killed hosts: %s",
		a.kills, a.powerCuts, a.commands, a.doubles, a.open, strings.Join(states, ", "))
}

// killer runs one cell of the kill table.
type killer struct {
	*sim.Fleet
	step   step
	leader bool // kill the leader instead of the target
	rand   *rand.Rand
	tally  tally

	mu sync.Mutex // guards what a failpoint hook shares between hosts
}

// round sends a command, kills one host at the step's failpoint, restarts it, and checks the outcome.
func (k *killer) round(i int) {
	k.T.Helper()
	point, onLeader := k.step.points[i%2], k.step.onLeader[i%2]
	powerCut := k.rand.IntN(2) == 0
	late := !k.leader && k.step.agent[i%2] == runsOnce && i%4 >= 2 // restart the host only after the command has ended
	leader := k.AwaitLeader()
	k.awaitTime()

	watched, victim := theHost, theHost
	if onLeader {
		watched = leader
	}
	if k.leader {
		victim = leader
	}

	k.SetRunTime(0)
	if k.step.name == "cancel" {
		k.SetRunTime(50 * time.Second)
	}
	before := k.commands(leader)

	// The hook kills the victim when the watched host reaches the failpoint.
	struck := make(chan fleet.CommandID, 1)
	skip := 0 // in S2, any of the deliveries may be the one to the target
	if point == failpoint.Dispatch {
		skip = k.rand.IntN(5)
	}
	dying := k.Nodes[victim]
	strike := func(name string, p failpoint.Point, id fleet.CommandID) {
		k.mu.Lock()
		hit := p == point && name == watched && skip == 0
		if p == point && name == watched {
			skip--
		}
		k.mu.Unlock()
		if !hit {
			return
		}

		if err := k.TryKill(dying, victim, powerCut && point != failpoint.Forgotten); err != nil {
			k.T.Error(err)
		}
		struck <- id
	}

	// Take the command as far as the step.
	if k.step.name != "S15" {
		k.OnFailpoint(strike)
	}
	id := k.order(i, leader)
	switch k.step.name {
	case "cancel":
		k.Await(10*time.Minute, "it runs", func() bool {
			return slices.Contains(k.FailpointsReached(id, theHost), failpoint.Runs)
		})
		c := k.Client()
		testcheck.NoError(k.T, cancelCommand(k.Fleet, c, id))
		c.Close()
	case "S15":
		k.CheckInvariants(id)
		k.AdvanceClocks(journal.Retention + time.Hour)
		k.Crash(theHost) // a restart prunes the journal immediately
		k.OnFailpoint(strike)
		k.Start(theHost)
		dying = k.Nodes[victim]
	}

	select {
	case <-struck:
	case <-time.After(2 * time.Hour):
		k.T.Fatalf("%s did not reach %s in 2h, want a kill there", watched, point)
	}
	k.finishKill(victim, powerCut)

	rest := time.Duration(k.rand.IntN(8000)) * time.Millisecond
	if late {
		rest = 3 * time.Minute
	}
	time.Sleep(rest)
	k.Start(victim)
	k.AwaitReady(victim)

	newLeader := k.AwaitLeader()
	if id == "" { // the client got no definite response
		id = k.only(before, newLeader)
	}
	k.verdict(id, victim, i, late)
	k.replay(id)
	if got := k.only(before, newLeader); got != id {
		k.T.Errorf("the request created %s, but the client got %s", got, id)
	}
}

// finishKill counts a kill, and waits until its victim has stopped.
func (k *killer) finishKill(victim string, powerCut bool) {
	k.T.Helper()
	k.OnFailpoint(nil)
	k.tally.kills++
	if powerCut {
		k.tally.powerCuts++
	}
	k.Reap(victim)
}

// awaitTime waits until every host knows the time of the fleet.
func (k *killer) awaitTime() {
	k.Await(10*time.Minute, "the time of the fleet", func() bool {
		for _, n := range k.Nodes {
			if _, ok := n.Clock.FleetTime(); !ok {
				return false
			}
		}
		return true
	})
}

// order sends the command. In S1 the leader may be killed before it responds, so the request
// goes directly to the leader, and is retried with the same proof on the next leader, which
// supplies the ID.
func (k *killer) order(i int, leader string) fleet.CommandID {
	k.T.Helper()
	if k.step.name != "S1" {
		c := k.Client()
		defer c.Close()
		id, err := k.TrySend(c)
		testcheck.NoError(k.T, err)
		return id
	}

	content, _, _ := document.Builtin("AWS-RunShellScript")
	body, err := json.Marshal(ssm.SendCommandRequest{
		DocumentName: "AWS-RunShellScript", DocumentHash: fleet.Sum(content).String(), DocumentHashType: "Sha256",
		Targets:        []ssm.Target{{Key: "InstanceIds", Values: []string{"*"}}},
		Parameters:     map[string][]string{"commands": {"true"}, "executionTimeout": {"60"}},
		MaxConcurrency: "100%", MaxErrors: "100%", TimeoutSeconds: 60,
	})
	testcheck.NoError(k.T, err)
	proof := identity.SignProof(k.Credential.Key, identity.Proof{
		Fleet: k.Credential.Fleet, Operator: k.Credential.Operator, Key: k.Credential.Key.Public().ID(), Operation: "SendCommand",
		Body: fleet.Sum(body), Nonce: [16]byte{byte(i), byte(k.rand.Uint32())}, NotAfter: time.Now().Add(identity.ProofLifetime).UnixNano(),
	})

	ask := func(name string) (fleet.CommandID, error) {
		ctx, cancel := context.WithTimeout(k.T.Context(), 20*time.Second)
		defer cancel()
		answer, err := k.Nodes[name].Voter().StateWriter.Mutate(ctx, "SendCommand", body, proof)
		if err != nil {
			return "", err
		}
		var sent ssm.SendCommandResult
		err = json.Unmarshal(answer, &sent)
		return fleet.CommandID(sent.Command.CommandId), err
	}

	first, err := ask(leader)
	if !k.leader {
		testcheck.NoError(k.T, err)
		return first
	}

	switch kind := fleet.KindOf(err); {
	case err == nil: // a real network would not have delivered this response
	case kind == fleet.Unknown, kind == fleet.Unavailable, kind == fleet.NoQuorum, kind == fleet.NotLeader:
	default:
		k.T.Errorf("call to a killed leader returned %v, want an unknown outcome", err)
	}

	second, err := ask(k.AwaitLeaderOtherThan(leader))
	if err != nil {
		k.T.Fatalf("the same request to the next leader: got %v, want success", err)
	}
	if first != "" && second != first && k.step.points[i%2] == failpoint.Committed {
		k.T.Errorf("a committed request was answered %s and then %s, want the same command", first, second)
	}
	return second
}

// commands returns the IDs of the commands in a voter's state.
func (k *killer) commands(name string) map[fleet.CommandID]bool {
	known := map[fleet.CommandID]bool{}
	for _, c := range k.Nodes[name].Voter().Store().Commands(1<<20, "") {
		known[c.ID] = true
	}
	return known
}

// only returns the single command on a voter that is not in before. Month-old commands may
// have been pruned.
func (k *killer) only(before map[fleet.CommandID]bool, name string) (id fleet.CommandID) {
	k.T.Helper()
	created := 0
	for c := range k.commands(name) {
		if !before[c] {
			id = c
			created++
		}
	}

	if created != 1 {
		k.T.Fatalf("one request created %d commands, want 1", created)
	}
	return id
}

// verdict checks the outcome against the table.
func (k *killer) verdict(id fleet.CommandID, victim string, round int, late bool) {
	k.T.Helper()
	_, states := k.AwaitCommand(id)
	k.tally.commands++
	if len(states) != len(k.Hosts) {
		k.T.Errorf("%s has %d rows, want %d", id, len(states), len(k.Hosts))
	}

	for name, s := range states {
		runs := k.TimesRun(id, name)
		if runs > 1 {
			k.tally.doubles++
			k.T.Errorf("%s ran %d times on %s, want at most once", id, runs, name)
		}
		if !s.Final() {
			k.tally.open++
			k.T.Errorf("%s is %s on %s, want a final state", id, s, name)
		}

		want := k.wanted(name, victim, id, round, late)
		if !slices.Contains(want, outcome{s, runs}) {
			k.T.Errorf("%s on %s (%s was killed): %s and %d runs, want one of %v (failpoints reached: %v)",
				id, name, victim, s, runs, want, k.FailpointsReached(id, name))
		}
	}
	k.tally.count(states[victim], 1)
}

// outcome is an invocation's final state and its actual number of runs.
type outcome struct {
	state fleet.InvocationState
	runs  int
}

var wasCancelled = []outcome{{fleet.Cancelled, 0}, {fleet.Cancelled, 1}}

// wanted returns the acceptable outcomes of the command on a host.
func (k *killer) wanted(name, victim string, id fleet.CommandID, round int, late bool) []outcome {
	var e journal.Entry
	if name == victim {
		e = k.JournalAtKill(id, name)
	}

	f := byJournal
	switch {
	case name != victim && k.step.name == "cancel":
		f = cancelled
	case name != victim:
		f = runsOnce
	case !k.leader:
		f = k.step.agent[round%2]
	}

	if f == byJournal {
		switch {
		case e.Finished != nil:
			f = kept
		case e.Cancel != nil:
			f = cancelled
		case e.Starts > 0:
			f = interrupted
		}
	}

	switch {
	case f == cancelled, f == kept && k.step.name == "cancel":
		return wasCancelled
	case f == interrupted:
		return []outcome{{fleet.Interrupted, 0}, {fleet.Interrupted, 1}}
	case late && name == victim:
		return []outcome{{fleet.DeliveryTimedOut, 0}}
	}
	return []outcome{{fleet.Success, 1}}
}

// replay delivers the same ticket again, as an attacker or a new leader might, and checks that
// nothing runs.
func (k *killer) replay(id fleet.CommandID) {
	k.T.Helper()
	n, key := k.Nodes[theHost], journal.Key{Command: id, Attempt: 1}
	k.Await(10*time.Minute, "the host has finished the command", func() bool {
		e, ok := n.Commands.Journal.Lookup(key)
		return !ok || e.Finished != nil
	})

	e, ok := n.Commands.Journal.Lookup(key)
	store := k.Nodes[k.AwaitLeader()].Voter().Store()
	cmd := store.Command(id)
	if !ok || e.Ticket == nil {
		return // the command never arrived, or expired and was pruned
	}

	runs := k.TimesRun(id, theHost)
	a, err := n.Commands.Deliver(k.T.Context(), runcmd.Delivery{
		Ticket: e.Ticket, Index: e.Index, Path: ticket.NewTree(cmd.Targets).Path(int(e.Index)),
		Document: store.Content(cmd.Document), DocumentName: cmd.DocumentName, Parameters: cmd.Parameters,
	})
	if err != nil || a.State != runcmd.Done {
		k.T.Errorf("the same ticket again: got %+v, %v; want Done", a, err)
	}

	time.Sleep(sim.RunTime + time.Second)
	if now := k.TimesRun(id, theHost); now != runs {
		k.T.Errorf("after replaying the ticket: %d runs, want %d", now, runs)
	}
}
