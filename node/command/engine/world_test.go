package engine

// This file has the harness. A test plays the operators, the hosts and the clock, and the harness plays
// the voter: it asks Next for records, signs them, and applies them to a real state machine.
//
// Hosts have one-letter names, so a string such as "abc" is a set of hosts.

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/policy"
	"fleet/node/spec/window"
	"fleet/node/trust/ticket"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// founded is when the clock of every world starts.
var founded = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

var keyFromSeed = testcheck.Memo(identity.KeyFromSeed)

func key(name string) identity.PrivateKey { return keyFromSeed(fleet.Sum([]byte(name))) }

func nodeID(host string) fleet.NodeID { return fleet.NodeIDOf(key(host).Public()) }

// world is a state machine with the voter v and the hosts a, b (both role=web) and c.
type world struct {
	t        *testing.T
	fsm      *raftfsm.FSM
	now      time.Time          // the wall clock
	ahead    time.Duration      // offset of fleet time from the wall clock
	offline  string             // the offline hosts, or "*" for all
	doubtful map[uint32]bool    // the patch results that the leader doubts
	eligible []fleet.NodeID     // the hosts that are eligible to vote
	output   string             // output of every command
	entries  []*entry.Derive    // every entry that the voter has derived
	run      string             // the ID of the newest execution
	obstacle error              // why the rollout of association "s" does not start
	reason   string             // reason in the next results
	codes    []fleet.ReasonCode // likewise

	platforms map[string]string // by host name
}

func newWorld(t *testing.T) *world {
	w := newFleet(t)
	w.host("a", "role", "web")
	w.host("b", "role", "web")
	w.host("c", "role", "db")
	return w
}

// newFleet returns a world with only the voter. It has no hosts without enrollment proofs, so
// its snapshots pass verification.
func newFleet(t *testing.T) *world {
	root, stamp := key("root"), founded.UnixNano()
	w := &world{t: t, fsm: raftfsm.New(fleet.IDOf(root.Public())), now: founded, platforms: map[string]string{"a": "Linux"}}

	trust, err := identity.SignTrust(root, identity.Trust{
		Fleet: fleet.IDOf(root.Public()), Version: 1, K: 1,
		FirstOperator: &identity.TrustOperator{Name: "ada", Key: key("ada").Public()},
		Voters:        []identity.TrustVoter{{Node: nodeID("v"), Key: key("quorum").Public()}},
		Issuers:       []identity.TrustIssuer{{Node: nodeID("v"), Key: key("issuer").Public()}},
	})
	testcheck.NoError(t, err)
	certificate, err := identity.NewRootCertificate(root, "test", founded)
	testcheck.NoError(t, err)

	w.must(&entry.Genesis{Payload: identity.SignGenesis(root, identity.GenesisPayload{
		Trust: trust, RootCertificate: certificate, FleetName: "test", GossipKey: slices.Repeat([]byte{9}, 32),
		Operator: fleet.Operator{Name: "ada", Keys: []fleet.PublicKey{key("ada").Public()}, May: []string{"*"}, Created: stamp},
		Node: fleet.Node{
			ID: nodeID("v"), Name: "v", Key: key("v").Public(),
			Address: "10.0.0.1:7790", AddressEpoch: uint32(founded.Unix()), Enrolled: stamp,
		},
	})})

	w.must(&entry.Features{Stamp: stamp, Level: entry.MaxLevel})
	return w
}

// setLevel sets the feature level without an entry, so it can also lower it.
func (w *world) setLevel(level uint32) {
	w.write(func(txn *state.Txn) { txn.SetFeatures(level, w.stamp()) })
}

func (w *world) view() state.View { return w.fsm.Store().View }

// stamp returns fleet time, which never decreases.
func (w *world) stamp() int64 { return max(w.now.Add(w.ahead).UnixNano(), w.view().LastStamp()) }

// wait moves the clock. Unlike tick, it gives the voter no turn.
func (w *world) wait(d time.Duration) { w.now = w.now.Add(d) }

// must applies an entry that has to be accepted, and returns its result.
func (w *world) must(body entry.Body) any {
	w.t.Helper()
	b, err := entry.Encode(body)
	testcheck.NoError(w.t, err)
	answer := w.fsm.Apply(&raft.Log{Index: w.fsm.Applied() + 1, Type: raft.LogCommand, Data: b}).(raftfsm.Answer)
	testcheck.NoError(w.t, answer.Err)
	return answer.Value
}

// write changes the state without an entry.
func (w *world) write(change func(*state.Txn)) {
	txn := w.fsm.Store().Write()
	change(txn)
	txn.Commit()
}

// host adds a host, unless it exists, and sets a label.
func (w *world) host(name, label, value string) {
	if w.view().Node(nodeID(name)) == nil {
		w.write(func(txn *state.Txn) { txn.PutNode(&fleet.Node{ID: nodeID(name), Name: name, Key: key(name).Public()}) })
	}

	req := entry.AddTagsToResourceV1{
		ResourceType: "ManagedInstance", ResourceId: string(nodeID(name)), Tags: []entry.Tag{{Key: label, Value: value}},
	}
	w.must(&entry.AddTags{Authority: w.signed("ada", policy.AddTags, req)})
}

func (w *world) removeHost(name string, replacedBy fleet.NodeID) {
	w.write(func(txn *state.Txn) {
		n := txn.Node(nodeID(name))
		txn.RemoveNode(&fleet.Removal{Node: *n, ReplacedBy: replacedBy})
	})
}

func (w *world) json(v any) []byte {
	b, err := json.Marshal(v)
	testcheck.NoError(w.t, err)
	return b
}

// signed is a request by who. "bob#2" is a second key with the name bob.
func (w *world) signed(who, operation string, request any) entry.Authority {
	name, _, _ := strings.Cut(who, "#")
	body := w.json(request)
	index := w.fsm.Applied() // it makes the nonce unique

	return entry.Authority{Stamp: w.stamp(), Request: body, Proof: identity.SignProof(key(who), identity.Proof{
		Fleet: w.view().Fleet().ID, Operator: fleet.OperatorName(name), Key: key(who).Public().ID(), Operation: operation,
		Body: fleet.Sum(body), Nonce: [16]byte{byte(index), byte(index >> 8)}, NotAfter: w.stamp() + int64(time.Minute),
	})}
}

// define stores a definition with an optional attribute; empty content removes it.
func (w *world) define(who, typ, name, content string, attribute ...string) {
	w.t.Helper()
	item, e := entry.DefineItemV1{Name: name, Remove: content == ""}, &entry.Define{Type: typ}
	if d := w.view().Definition(typ, name); d != nil {
		item.Expect = d.Newest().N
	}
	if content != "" {
		item.SHA256, e.Contents = fleet.Sum([]byte(content)).String(), [][]byte{[]byte(content)}
	}
	if len(attribute) > 0 {
		item.Attributes = map[string]string{attribute[0]: attribute[1]}
	}

	e.Authority = w.signed(who, e.Operation(), entry.DefineV1{Items: []entry.DefineItemV1{item}})
	w.must(e)
}

func publicKey(who string) string {
	public := key(who).Public()
	return base64.StdEncoding.EncodeToString(public[:])
}

// operator creates an operator who may define windows and associations, with more roles. "bot" is a service account.
func (w *world) operator(who string, roles ...string) {
	w.role("windows", fleet.AccessRole{Rules: []fleet.AccessRule{{Operations: []string{policy.DefineWindow, policy.DefineAssociation}}}})

	name, _, _ := strings.Cut(who, "#")
	req := entry.PutOperatorV1{Name: name, Service: who == "bot", Roles: append(roles, "windows")}
	if !req.Service {
		req.PublicKey = publicKey(who)
	}
	w.must(&entry.PutOperator{Authority: w.signed("ada", "PutOperator", req)})
}

// dismiss deletes an operator.
func (w *world) dismiss(name string) {
	w.must(&entry.DeleteOperator{Authority: w.signed("ada", "DeleteOperator", entry.DeleteOperatorV1{Name: name})})
}

type (
	task    = fleet.WindowTask
	targets = []fleet.WindowTarget
)

// named returns a target that lists hosts by ID.
func named(hosts ...string) (t fleet.WindowTarget) {
	for _, host := range hosts {
		t.InstanceIds = append(t.InstanceIds, nodeID(host))
	}
	return t
}

// hourly is a window for all hosts, with a cutoff after 20 minutes. A task without work gets a script.
func hourly(tasks ...task) *fleet.Window {
	for i := range tasks {
		t := &tasks[i]
		t.Name = cmp.Or(t.Name, fmt.Sprint("t", i+1))
		if t.Script+t.Document+t.Patch == "" {
			t.Script = "true"
		}
	}
	return &fleet.Window{Schedule: "cron(0 * * * ? *)", Duration: "30m", Cutoff: "10m", Targets: targets{{All: true}}, Tasks: tasks}
}

// put stores the window "w".
func (w *world) put(who string, tasks ...task) {
	w.t.Helper()
	w.define(who, fleet.WindowType, "w", string(w.json(hourly(tasks...))), window.SinceAttribute, founded.Format(time.RFC3339))
}

// signal starts, stops or answers an execution, which becomes the newest.
func (w *world) signal(who string, req entry.SignalV1) {
	w.t.Helper()
	w.run = w.must(&entry.Signal{Authority: w.signed(who, policy.SignalExecution, req)}).(string)
}

// tick waits, and then applies records until the voter derives no more.
func (w *world) tick(d time.Duration) {
	w.t.Helper()
	w.wait(d)

	// Open runs go first. One that moves can unblock its parent or a child.
	for moved := true; moved; {
		moved = false
		for _, e := range w.view().OpenExecutions() {
			for w.step(Input{Execution: e.ID}) || w.step(Input{Parent: e.ID}) {
				moved = true
			}
		}
	}

	// Then the association "s" and the window "w" can start runs.
	for w.step(Input{Association: "s"}) {
		for w.step(Input{Execution: w.run}) {
		}
	}
	for w.step(Input{Window: "w"}) {
		for w.step(Input{Execution: w.run}) {
		}
	}
}

// signedRecord returns the next entry without applying it, or nil.
func (w *world) signedRecord(in Input) *entry.Derive {
	w.t.Helper()
	in.Time, in.Stamp, in.Index, in.Eligible = w.now.UnixNano(), w.stamp(), w.fsm.Applied(), w.eligible
	in.Platform = func(id fleet.NodeID) string { return w.platforms[w.view().NodeName(id)] }
	in.Offline = func(id fleet.NodeID) bool {
		return w.offline == "*" || strings.Contains(w.offline, w.view().NodeName(id))
	}
	in.Doubtful = w.doubtful
	in.Output = func(uint32, *fleet.Command, *fleet.Invocation) ([]byte, error) { return []byte(w.output), nil }
	in.Like = func(string, []*fleet.Node) ([]string, error) { return []string{w.output}, nil }

	e, err := Next(w.view(), in)
	if in.Association != "" {
		w.obstacle, err = err, nil
	}
	testcheck.NoError(w.t, err)
	if e == nil {
		return nil
	}
	if len(w.entries) > 10000 {
		w.t.Fatal("the voters derive entries without end")
	}

	e.Stamp = in.Stamp
	e.Signatures = signedByVoter(identity.UseDerived, e.Record)
	if e.Effect != nil {
		e.Effect.Attestation.Signatures = signedByVoter(identity.UseEffect, e.Effect.Attestation.Statement)
	}
	return e
}

func signedByVoter(use identity.Use, message []byte) []identity.KeySignature {
	return []identity.KeySignature{{Key: key("quorum").Public().ID(), Signature: key("quorum").Sign(use, message)}}
}

// step applies the next entry, and reports whether there was one.
func (w *world) step(in Input) bool {
	w.t.Helper()
	e := w.signedRecord(in)
	if e == nil {
		return false
	}

	w.entries = append(w.entries, e)
	if row := w.must(e).(*state.Execution); row.Parent() == "" {
		w.run = row.ID
	}
	return true
}

// result returns a host's row, signed by signer. Without a signer, the row has no signature.
func (w *world) result(c *fleet.Command, host, signer string, s fleet.InvocationState) *entry.Results {
	index, _ := state.TargetIndex(c, nodeID(host))
	result := ticket.Result{
		Fleet: w.view().Fleet().ID, Command: c.ID, Attempt: 1, Index: index, Node: nodeID(host),
		State: s, Started: w.stamp(), Reason: w.reason, ReasonCodes: w.codes,
	}

	row := fleet.Invocation{Index: index, State: s, Started: result.Started, Reason: w.reason, ReasonCodes: w.codes}
	if signer != "" {
		row.Signature = key(signer).Sign(identity.UseResult, result.Encode())
	}
	return &entry.Results{Stamp: w.stamp(), Command: c.ID, Attempt: 1, Rows: []fleet.Invocation{row}}
}

// report gives some hosts a state in each open command, and ticks.
func (w *world) report(s fleet.InvocationState, hosts string) {
	w.t.Helper()
	for _, c := range w.view().OpenCommands() {
		for _, host := range strings.Split(hosts, "") {
			if slices.Contains(c.Targets, nodeID(host)) {
				w.must(w.result(c, host, host, s))
			}
		}
	}
	w.tick(0)
}

// succeed lets all hosts succeed in the commands that are open now. A later step needs another call.
func (w *world) succeed() {
	w.t.Helper()
	w.report(fleet.Success, "abcdv")
}

// expire waits, ends the hosts whose time has passed, and ticks.
func (w *world) expire(d time.Duration) {
	w.wait(d)
	for _, c := range w.view().OpenCommands() {
		w.must(&entry.Expire{Stamp: w.stamp(), Command: c.ID, Attempt: 1})
	}
	w.tick(0)
}

// execution returns the newest execution.
func (w *world) execution() *state.Execution { return w.view().Execution(w.run) }

// command returns the command of the newest step.
func (w *world) command() *fleet.Command {
	w.t.Helper()
	e := w.execution()
	if len(e.Steps) == 0 || e.Steps[len(e.Steps)-1].Command == "" {
		w.t.Fatalf("got the execution %+v, want one whose newest step has a command", e.Execution)
	}
	return w.view().Command(e.Steps[len(e.Steps)-1].Command)
}

// want compares the newest execution with "STATUS: TASK[HOSTS] STATUS, ...", and a part of its reason.
func (w *world) want(summary string, reason ...string) {
	w.t.Helper()
	e := w.execution()

	var steps []string
	for _, step := range e.Steps {
		var hosts []string
		if c := w.view().Command(step.Command); c != nil {
			for _, id := range c.Targets {
				hosts = append(hosts, w.view().NodeName(id))
			}
		}
		slices.Sort(hosts)
		steps = append(steps, fmt.Sprintf("%s[%s] %s", step.Task, strings.Join(hosts, ""), step.Status))
	}

	got := strings.TrimSuffix(fmt.Sprintf("%s: %s", e.Status, strings.Join(steps, ", ")), ": ")
	if got != summary || !strings.Contains(e.Reason, strings.Join(reason, "")) {
		w.t.Errorf("got  %s (%s)\nwant %s %q", got, e.Reason, summary, reason)
	}
}

// wantHosts compares the host counts of the newest execution.
func (w *world) wantHosts(want fleet.HostCounts) {
	w.t.Helper()
	if got := w.execution().Hosts.Counts; got != want {
		w.t.Errorf("got hosts %+v, want %+v", got, want)
	}
}

// wantHistory compares all executions, oldest first, with "DUE STATUS, ...". DUE is in hours since founded.
func (w *world) wantHistory(want string) {
	w.t.Helper()
	all := w.view().Executions()
	slices.SortFunc(all, func(a, b *state.Execution) int { return cmp.Compare(a.Created, b.Created) })
	var runs []string

	for _, e := range all {
		runs = append(runs, fmt.Sprintf("%v %s", time.Unix(0, e.Due).Sub(founded).Hours(), e.Status))
	}
	if got := strings.Join(runs, ", "); got != want {
		w.t.Errorf("got  %s\nwant %s", got, want)
	}
}

// wantParameters checks that the parameters of the newest command contain each part.
func (w *world) wantParameters(parts ...string) {
	w.t.Helper()
	for _, part := range parts {
		if got := w.command().Parameters; !strings.Contains(string(got), part) {
			w.t.Errorf("the parameters lack %q: %q", part, got)
		}
	}
}

// scenarios runs each scenario in a new world.
func scenarios(t *testing.T, all map[string]func(*world)) {
	for name, run := range all {
		t.Run(name, func(t *testing.T) { run(newWorld(t)) })
	}
}

// scenariosAfter is like scenarios, but first calls prepare in each world.
func scenariosAfter(t *testing.T, prepare func(*world), all map[string]func(*world)) {
	for name, run := range all {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			prepare(w)
			run(w)
		})
	}
}
