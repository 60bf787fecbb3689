package node

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/agent/part"
	"fleet/node/api/client"
	"fleet/node/cluster/enrollment"
	"fleet/node/command/receiver"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/failpoint"
	"fleet/node/lib/lifecycle"
	"fleet/node/lib/memnet"
	"fleet/node/lib/testcheck"
	"fleet/node/protocol/voterplan"
	"fleet/node/spec/warning"
	"fleet/node/ssm"
	"fleet/node/system/process"
)

// simulation is a fleet of complete nodes in virtual time. It uses real TLS, Raft, gossip and
// enrollment over an in-memory network, with fake child processes that only sleep. Long tests
// run in parallel, so that one can use the CPU while another waits for fsync.
type simulation struct {
	t    *testing.T
	net  *memnet.Network
	dir  string
	cred identity.Credential
	host *memnet.Host // the operator's machine

	hosts map[string]*memnet.Host // by node name
	nodes map[string]*Node        // running nodes

	mu            sync.Mutex    // guards what follows
	childDuration time.Duration // duration of a fake process; 0 means runTime
	runs          map[string]int
	active        map[fleet.CommandID]int  // running processes across all hosts
	peak          map[fleet.CommandID]int  // maximum concurrent processes
	fails         map[string]bool          // hosts whose processes fail
	last          map[string]time.Time     // start time of the latest run
	skewed        map[string]time.Duration // how far a host's clock is off
	crashState    crashState
	simulationOptions
}

// simulationOptions configures the hosts of a simulation.
type simulationOptions struct {
	levels map[string]uint32 // feature level that each host reports; defaults to the release's
	direct int               // Config.Direct
	follow bool              // hosts detect their own addresses instead of having them configured
	parts  func(*Node) []part.Named
	config func(name string, c *Config) // modifies each host's Config; may be nil

	newDisk func(dir string) // prepares each data directory; may be nil
}

const (
	simulationPort = 7790
	runTime        = 2 * time.Second // default duration of a fake process
)

func newSimulation(t *testing.T, voters, agents int) *simulation {
	t.Helper()
	return newSimulationWith(t, voters, agents, simulationOptions{})
}

// newSimulationWith is like newSimulation, with options.
func newSimulationWith(t *testing.T, voters, agents int, o simulationOptions) *simulation {
	t.Helper()
	testcheck.CacheSignatures(t)
	b := &simulation{
		t: t, net: memnet.New(1), dir: t.TempDir(), hosts: map[string]*memnet.Host{}, nodes: map[string]*Node{}, runs: map[string]int{},
		active: map[fleet.CommandID]int{}, peak: map[fleet.CommandID]int{}, fails: map[string]bool{}, last: map[string]time.Time{},
		skewed: map[string]time.Duration{}, crashState: newCrashState(), simulationOptions: o,
	}
	b.net.SetLatency(time.Millisecond)
	b.host = b.net.Host("10.0.9.9")
	ctx := t.Context()
	for i := range voters + agents {
		name := fmt.Sprintf("n%d", i+1)
		b.hosts[name] = b.net.Host(fmt.Sprintf("10.0.0.%d", i+1))
		if o.newDisk != nil {
			o.newDisk(b.data(name))
		}
	}
	init, err := enrollment.Init(ctx, enrollment.InitOptions{
		DataDir: b.data("n1"), Name: "bubble", RootKeyPath: filepath.Join(b.dir, "root.key"), NodeName: "n1", Advertise: b.addr("n1"),
		Operator: "tester", CredentialPath: filepath.Join(b.dir, "credential"), Now: time.Now,
	})
	if err != nil {
		t.Fatal(err)
	}
	b.cred = init.Credential
	b.start("n1")
	b.ready("n1")
	c := b.client()
	code, err := identity.NewCode()
	if err != nil {
		t.Fatal(err)
	}
	key := code.Key().Public()
	var made ssm.CreateActivationResult
	if err := c.Call(ctx, "CreateActivation", ssm.CreateActivationRequest{RegistrationLimit: 100, PublicKey: key[:]}, &made); err != nil {
		t.Fatal(err)
	}
	token := identity.JoinToken{
		Root: fleet.Sum(init.Root[:]), Activation: fleet.ActivationID(made.ActivationId), Code: code, Addresses: []string{b.addr("n1")},
	}
	for name, h := range b.hosts {
		if name == "n1" {
			continue
		}
		if _, err := enrollment.Join(ctx, enrollment.JoinOptions{
			DataDir: b.data(name), Token: token, NodeName: name, Advertise: b.addr(name), Now: time.Now, Dial: h.DialContext,
		}); err != nil {
			t.Fatal(err)
		}
		b.start(name)
	}
	for name := range b.hosts {
		b.ready(name)
	}
	if voters > 1 {
		b.addVoters(c, voters)
		// A majority commits the last promotion. Raft denies votes to a host whose promotion
		// it has not received, so let the rest catch up before a test removes the leader.
		time.Sleep(20 * time.Millisecond)
	}
	c.Close()
	return b
}

func (b *simulation) data(name string) string { return filepath.Join(b.dir, name) }

func (b *simulation) addr(name string) string {
	return net.JoinHostPort(b.hosts[name].Addr().String(), fmt.Sprint(simulationPort))
}

// start starts a host that was enrolled, or starts it again after crash.
func (b *simulation) start(name string) {
	b.t.Helper()
	testcheck.NoError(b.t, b.tryStart(name))
}

func (b *simulation) tryStart(name string) error {
	b.t.Helper()
	b.revive(name)
	h := b.hosts[name]
	l, err := h.Listen("tcp", simulationPort)
	if err != nil {
		b.t.Fatal(err)
	}
	p, err := h.ListenPacket(simulationPort)
	if err != nil {
		b.t.Fatal(err)
	}
	out := io.Discard
	level := slog.LevelWarn
	if os.Getenv("FLEET_TEST_LOG") != "" {
		out, level = b.t.Output(), slog.LevelDebug
	}
	cfg := Config{
		DataDir: b.data(name), Listener: l, Packet: p, Dial: h.DialContext, Advertise: b.addr(name), Version: "test", Level: b.levels[name],
		Logger: slog.New(slog.NewTextHandler(out, &slog.HandlerOptions{Level: level})).With("host", name),
		Now:    b.clock(name),
		Starter: func(ctx context.Context, spec process.Spec) (process.Exit, error) {
			return b.child(ctx, name, spec)
		},
		Direct: b.direct, parts: func(n any) []part.Named {
			if b.parts == nil {
				return nil
			}
			return b.parts(n.(*Node))
		},
		At:   func(p failpoint.Point, id fleet.CommandID) { b.atPoint(name, p, id) },
		Sync: func(f *os.File) error { return b.sync(name, f) },
	}
	if b.follow {
		cfg.Advertise = ""
	}
	if b.config != nil {
		b.config(name, &cfg)
	}
	n, err := New(cfg)
	if err != nil {
		l.Close()
		p.Close()
		return err
	}
	if err := n.Start(b.t.Context()); err != nil {
		b.t.Fatal(err)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.nodes[name] = n
	return nil
}

// running returns the running hosts. It is safe to call from any goroutine.
func (b *simulation) running() map[string]*Node {
	b.mu.Lock()
	defer b.mu.Unlock()
	return maps.Clone(b.nodes)
}

// child is the fake shell process: it counts the run and sleeps for runTime.
func (b *simulation) child(ctx context.Context, name string, spec process.Spec) (process.Exit, error) {
	if spec.Spawned != nil {
		if err := spec.Spawned(process.Identity{PID: 1, Start: 1, Boot: "bubble"}); err != nil {
			return process.Exit{}, err
		}
	}
	b.mu.Lock()
	dead, childDuration := b.crashState.dead[name], b.childDuration
	fails := b.fails[name]
	if !dead {
		b.runs[string(receiver.CommandOf(spec.Env))+" "+name]++
		defer b.trackConcurrency(receiver.CommandOf(spec.Env))()
		b.last[string(receiver.CommandOf(spec.Env))+" "+name] = time.Now()
	}
	b.mu.Unlock()
	if dead { // ignore the leftover goroutines of a killed host
		return process.Exit{}, lifecycle.ErrStopped
	}
	if childDuration == 0 {
		childDuration = runTime
	}
	select {
	case <-time.After(childDuration):
	case <-ctx.Done():
		return process.Exit{Code: 137, Signal: 9, Cancelled: true}, nil
	}
	fmt.Fprintf(spec.Stdout, "hello from %s\n", name)
	if fails {
		return process.Exit{Code: 1}, nil
	}
	return process.Exit{}, nil
}

func (b *simulation) ready(name string) {
	b.t.Helper()
	select {
	case <-b.nodes[name].Ready():
	case <-b.nodes[name].Done():
		b.t.Fatalf("%s stopped: %v", name, b.nodes[name].Err())
	case <-time.After(time.Minute):
		b.t.Fatalf("%s is not ready after a minute", name)
	}
}

// crash disconnects a host and stops it without notifying its peers.
func (b *simulation) crash(name string) {
	b.hosts[name].Down()
	n := b.nodes[name]
	b.gone(name)
	n.life.End(lifecycle.ErrStopped)
	<-n.Done()
	b.hosts[name].Up()
}

func (b *simulation) gone(name string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.nodes, name)
}

func (b *simulation) stopAll() {
	for name, n := range b.nodes {
		n.life.End(lifecycle.ErrStopped)
		<-n.Done()
		delete(b.nodes, name)
	}
	b.net.Close()
	// memberlist and net/http leave timers behind, which must fire before synctest returns.
	time.Sleep(5 * time.Minute)
}

func (b *simulation) client() *client.Client {
	b.t.Helper()
	c, err := client.Open(b.t.Context(), b.cred, client.Options{Dial: b.host.DialContext, Now: b.clock(operators)})
	if err != nil {
		b.t.Fatal(err)
	}
	return c
}

// operators is the key of the operator's machine in the clock skew map.
const operators = ""

// clock is the clock of a host.
func (b *simulation) clock(name string) func() time.Time {
	return func() time.Time {
		b.mu.Lock()
		defer b.mu.Unlock()
		return time.Now().Add(b.skewed[name])
	}
}

func (b *simulation) skew(name string, by time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.skewed[name] = by
}

// advanceClocks moves all clocks forward without simulating the time in between.
func (b *simulation) advanceClocks(by time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for name := range b.hosts {
		b.skewed[name] += by
	}
	b.skewed[operators] += by
}

func (b *simulation) addVoters(c *client.Client, voters int) {
	b.t.Helper()
	var done fleet.ChangeQuorumResult
	b.mustCall(c, "ChangeQuorum", b.votersRequest(c, voters), &done)
	if len(done.Voters) != voters {
		b.t.Fatalf("%d voters after quorum add, want %d", len(done.Voters), voters)
	}
}

// votersRequest is what the root key signs to make n2 and the next ones voters.
func (b *simulation) votersRequest(c *client.Client, voters int) *fleet.ChangeQuorumRequest {
	b.t.Helper()
	file, root, err := identity.OpenRootKeyFile(filepath.Join(b.dir, "root.key"), nil)
	if err != nil {
		b.t.Fatal(err)
	}
	var trusted fleet.GetTrustResult
	b.mustCall(c, "GetTrust", fleet.GetTrustRequest{}, &trusted)
	trust, err := identity.ParseTrust(trusted.Trust, root.Public())
	if err != nil {
		b.t.Fatal(err)
	}
	keys := map[fleet.NodeID]fleet.PublicKey{}
	var candidates [][]byte
	for i := 2; i <= voters; i++ {
		n := b.nodes[fmt.Sprintf("n%d", i)]
		keys[n.ID()] = n.self.Key().Public()
		var got fleet.GetCandidateResult
		b.mustCall(c, "GetCandidate", fleet.GetCandidateRequest{InstanceId: n.ID()}, &got)
		candidates = append(candidates, got.Candidate)
		b.cred.Addresses = append(b.cred.Addresses, n.Address())
	}
	plan, err := voterplan.PlanAddition(trust, candidates, func(id fleet.NodeID) (fleet.PublicKey, error) { return keys[id], nil })
	if err != nil {
		b.t.Fatal(err)
	}
	req, err := plan.Sign(root, file, time.Now())
	if err != nil {
		b.t.Fatal(err)
	}
	return req
}

// send sends a command to every host. It is called while the quorum is being
// disturbed, so its caller decides what an error means.
func (b *simulation) send(c *client.Client) (fleet.CommandID, error) {
	content, _, _ := document.Builtin("AWS-RunShellScript")
	var sent ssm.SendCommandResult
	err := c.Call(b.t.Context(), "SendCommand", ssm.SendCommandRequest{
		DocumentName: "AWS-RunShellScript", DocumentHash: fleet.Sum(content).String(), DocumentHashType: "Sha256",
		Targets: []ssm.Target{{Key: "InstanceIds", Values: []string{"*"}}}, Parameters: map[string][]string{"commands": {"true"}, "executionTimeout": {"60"}},
		MaxConcurrency: "100%", MaxErrors: "100%", TimeoutSeconds: 60,
	}, &sent)
	return fleet.CommandID(sent.Command.CommandId), err
}

// mustSend is send for a quorum that must accept the command.
func (b *simulation) mustSend(c *client.Client) fleet.CommandID {
	b.t.Helper()
	id, err := b.send(c)
	if err != nil {
		b.t.Fatal(err)
	}
	return id
}

// mustCall calls an operation that must succeed.
func (b *simulation) mustCall(c *client.Client, operation string, req, resp any) {
	b.t.Helper()
	if err := c.Call(b.t.Context(), operation, req, resp); err != nil {
		b.t.Fatal(err)
	}
}

// await waits for a command to end, and returns it with its targets' states by node name.
func (b *simulation) await(id fleet.CommandID) (*fleet.Command, map[string]fleet.InvocationState) {
	b.t.Helper()
	deadline := time.Now().Add(20 * time.Minute)
	for {
		for _, n := range b.nodes {
			m := n.voter.Load()
			if m == nil {
				continue
			}
			store := m.Store().Snapshot()
			cmd := store.Command(id)
			if cmd == nil || cmd.Open() {
				continue
			}
			rows := store.Invocations(id)
			if cmd.History != nil { // the invocations have been archived
				var err error
				if rows, err = m.Control.History(b.t.Context(), cmd); err != nil {
					b.t.Fatal(err)
				}
			}
			states := map[string]fleet.InvocationState{}
			for _, inv := range rows {
				name := store.Node(cmd.Targets[inv.Index]).Name
				states[name] = inv.State
				if inv.State != fleet.Success {
					b.t.Logf("%s on %s: %s %s", id, name, inv.State, inv.Reason)
				}
			}
			return cmd, states
		}
		if time.Now().After(deadline) {
			b.t.Fatalf("command %s has not ended after 20 minutes", id)
		}
		time.Sleep(time.Second)
	}
}

// checkInvariants verifies the guarantees of every command: each target has one final state,
// none ran it twice, and each that reports Success ran it.
func (b *simulation) checkInvariants(id fleet.CommandID) map[fleet.InvocationState]int {
	b.t.Helper()
	_, states := b.await(id)
	counts := map[fleet.InvocationState]int{}
	b.mu.Lock()
	defer b.mu.Unlock()
	for name, s := range states {
		counts[s]++
		runs := b.runs[string(id)+" "+name]
		if !s.Final() {
			b.t.Errorf("%s: target %s of an ended command is %s", id, name, s)
		}
		if runs > 1 {
			b.t.Errorf("%s ran %d times on %s", id, runs, name)
		}
		if s == fleet.Success && runs != 1 {
			b.t.Errorf("%s: %s reports Success but ran %d times", id, name, runs)
		}
	}
	if len(states) != len(b.hosts) {
		b.t.Errorf("%s: %d targets, want %d", id, len(states), len(b.hosts))
	}
	return counts
}

func (b *simulation) leader() string {
	for name, n := range b.nodes {
		if n.Leads() {
			return name
		}
	}
	return ""
}

// awaitLeader waits for a leader other than the one named.
func (b *simulation) awaitLeader(other string) string {
	b.t.Helper()
	for range 600 {
		if l := b.leader(); l != "" && l != other {
			return l
		}
		time.Sleep(100 * time.Millisecond)
	}
	b.t.Fatal("no leader for a minute")
	return ""
}

func TestCommandOnEveryHost(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newSimulation(t, 3, 2)
		defer b.stopAll()
		c := b.client()
		defer c.Close()
		id := b.mustSend(c)
		var last fleet.CommandEvent
		outputs := map[string]string{}
		if err := c.Watch(t.Context(), fleet.WatchCommandRequest{CommandId: id, Output: true}, func(e fleet.WatchEvent) error {
			if e.Command != nil {
				last = *e.Command
			}
			if e.Invocation != nil && e.Invocation.Final {
				outputs[e.Invocation.Name] = e.Invocation.Stdout.Text
			}
			return nil
		}); err != nil {
			t.Fatal(err)
		}
		if last.SuccessCount != 5 || !last.Ended {
			t.Errorf("last event %+v, want 5 successes", last)
		}
		for name := range b.hosts {
			if want := "hello from " + name + "\n"; outputs[name] != want {
				t.Errorf("output of %s is %q, want %q", name, outputs[name], want)
			}
		}
		b.checkInvariants(id)
	})
}

// leaderFault is a fault that makes the leader unavailable.
type leaderFault struct {
	name    string
	disturb func(b *simulation, leader string) (heal func())
}

func leaderFaults() []leaderFault {
	return []leaderFault{
		{"crash", func(b *simulation, leader string) func() {
			b.crash(leader)
			return func() { b.start(leader) }
		}},
		{"isolated", func(b *simulation, leader string) func() {
			b.net.Isolate(b.hosts[leader])
			return b.net.HealAll
		}},
		{"cannot be heard", func(b *simulation, leader string) func() {
			for _, h := range b.hosts {
				if h != b.hosts[leader] {
					b.net.CutOneWay(b.hosts[leader], h)
				}
			}
			return b.net.HealAll
		}},
	}
}

// TestLeaderFailover crashes and isolates leaders in the middle of commands.
func TestLeaderFailover(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	alone := leaderFault{"alone with the operator and an agent", func(b *simulation, leader string) func() {
		var left, right []*memnet.Host
		for name, h := range b.hosts {
			if name == leader || name == "n4" {
				left = append(left, h)
			} else {
				right = append(right, h)
			}
		}
		b.net.Partition(append(left, b.host), right)
		return b.net.HealAll
	}}
	for _, tc := range append(leaderFaults(), alone) {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := newSimulation(t, 3, 2)
				defer b.stopAll()
				for round := range 3 {
					// Pick a random point in the command's lifecycle: before delivery, while it runs, or while
					// results arrive.
					c := b.client()
					id := b.mustSend(c)
					time.Sleep(time.Duration(rand.N(2500)) * time.Millisecond)
					leader := b.awaitLeader("")
					heal := tc.disturb(b, leader)
					time.Sleep(time.Duration(5+rand.N(10)) * time.Second)
					heal()
					b.awaitLeader("")
					counts := b.checkInvariants(id)
					t.Logf("round %d: %v", round, counts)
					c.Close()
				}
			})
		})
	}
}

// TestAgentCrashes crashes non-voters during commands. Started invocations must become
// Interrupted, and none may start twice.
func TestAgentCrashes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newSimulation(t, 1, 3)
		defer b.stopAll()
		c := b.client()
		defer c.Close()
		seen := map[fleet.InvocationState]int{}
		for range 12 {
			id := b.mustSend(c)
			time.Sleep(time.Duration(rand.N(3000)) * time.Millisecond)
			b.crash("n3")
			time.Sleep(time.Duration(rand.N(5000)) * time.Millisecond)
			b.start("n3")
			for s, n := range b.checkInvariants(id) {
				seen[s] += n
			}
		}
		t.Log(seen)
		if seen[fleet.Interrupted] == 0 {
			t.Error("no run was interrupted in 12 crashes, so the test did not exercise recovery")
		}
	})
}

// TestQuorumAddIsFinishedByTheNextLeader crashes the leader right after the new trust.json is
// committed. The next leader must promote the new voters: the operator cannot retry, because
// trust.json already lists them.
func TestQuorumAddIsFinishedByTheNextLeader(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newSimulation(t, 1, 2)
		defer b.stopAll()
		c := b.client()
		defer c.Close()
		req := b.votersRequest(c, 3)
		answered := make(chan error, 1)
		go func() { answered <- c.Call(t.Context(), "ChangeQuorum", req, nil) }()
		first := b.nodes["n1"].voter.Load()
		for first.Member.FSM.Store().Trust().Version < 2 {
			select {
			case <-first.Member.FSM.Store().WatchTrust():
			case <-time.After(time.Minute):
				t.Fatal("the new trust.json was not committed")
			}
		}
		b.crash("n1")
		<-answered // the result does not matter
		b.start("n1")
		deadline := time.Now().Add(5 * time.Minute)
		for {
			servers, err := b.nodes["n1"].raftMember().Raft.Servers()
			if err != nil {
				t.Fatal(err)
			}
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
				t.Fatalf("%d voters of 3 five minutes after the crash", voters)
			}
			time.Sleep(time.Second)
		}
		c2 := b.client()
		defer c2.Close()
		id := b.mustSend(c2)
		b.checkInvariants(id)
	})
}

// TestQuorumAddIsRepeatedWhileItRuns retries a request while the original is still running, as
// a client does after a broken connection. The retry must get the same result rather than a
// conflict.
func TestQuorumAddIsRepeatedWhileItRuns(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newSimulation(t, 1, 2)
		defer b.stopAll()
		c := b.client()
		defer c.Close()
		req := b.votersRequest(c, 3)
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
				t.Error(err)
			}
		}
	})
}

// TestLeaderWithAWrongClockCommitsNothing sets the leader's clock days ahead during a command.
// Log timestamps never decrease, so a single commit would make all signed requests appear
// expired for days.
func TestLeaderWithAWrongClockCommitsNothing(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newSimulation(t, 3, 1)
		defer b.stopAll()
		c := b.client()
		defer c.Close()
		id := b.mustSend(c)
		wrong := b.awaitLeader("")
		b.skew(wrong, 5*24*time.Hour)
		time.Sleep(2 * time.Minute)
		now := b.leader()
		if now == wrong || now == "" {
			t.Errorf("the leader is %q; %s has the wrong clock", now, wrong)
		}
		if counts := b.checkInvariants(id); counts[fleet.Success] != 4 {
			t.Errorf("the command ended with %v, want 4 successes", counts)
		}
		b.skew(wrong, 0)
		id, err := b.send(c)
		if err != nil {
			t.Fatalf("a command after the clock was set right: %v", err)
		}
		b.checkInvariants(id)
		if stamp := b.nodes[b.awaitLeader("")].voter.Load().Store().LastStamp(); time.Until(time.Unix(0, stamp)) > time.Minute {
			t.Errorf("the last stamp is %s, in the future", time.Unix(0, stamp))
		}
	})
}

// TestClonedIdentity runs a clone that cannot detect that it is a copy. Within a minute both
// hosts must be reported, to operators and locally, and neither may get commands until the
// clone is gone.
func TestClonedIdentity(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newSimulation(t, 1, 1)
		defer b.stopAll()
		c := b.client()
		defer c.Close()
		status := func() (found []fleet.Warning) {
			var s fleet.GetStatusResult
			b.mustCall(c, "GetStatus", fleet.GetStatusRequest{}, &s)
			for _, w := range s.Warnings {
				if w.Code == fleet.WarnCloned {
					found = append(found, w)
				}
			}
			return found
		}
		if ws := status(); len(ws) > 0 {
			t.Fatalf("one host: %+v", ws)
		}
		b.clone("n2", func(m *enrollment.Machine) { m.Address = "10.0.0.77:7790" })
		b.start("copy")
		time.Sleep(time.Minute)
		ws := status()
		if len(ws) != 1 || !strings.Contains(ws[0].Message, "10.0.0.2 and 10.0.0.77") || !strings.Contains(ws[0].Message, string(b.nodes["n2"].ID())) {
			t.Fatalf("after a minute: %+v", ws)
		}
		for _, name := range []string{"n2", "copy"} {
			if !slices.ContainsFunc(b.nodes[name].LocalStatus().Warnings, func(w fleet.Warning) bool { return w.Code == warning.Cloned.Code }) {
				t.Errorf("%s does not warn", name)
			}
		}
		id := b.mustSend(c)
		if _, states := b.await(id); states["n2"] != fleet.DeliveryTimedOut || states["n1"] != fleet.Success {
			t.Errorf("states %v; want that only n1 got it", states)
		}
		b.mu.Lock()
		early := b.runs[string(id)+" n2"] + b.runs[string(id)+" copy"]
		b.mu.Unlock()
		if early != 0 {
			t.Errorf("the command ran %d times on hosts that share an identity", early)
		}
		b.crash("copy")
		delete(b.hosts, "copy")
		time.Sleep(2 * time.Minute)
		id = b.mustSend(c)
		b.await(id)
		b.mu.Lock()
		runs := b.runs[string(id)+" n2"]
		b.mu.Unlock()
		if ws := status(); runs != 1 || len(ws) > 0 {
			t.Errorf("when the copy is gone: %d runs, %+v", runs, ws)
		}
		if at := b.nodes["n1"].fleetView.RegisteredAddress(b.nodes["n2"].ID()); !strings.HasPrefix(at, "10.0.0.2:") {
			t.Errorf("when the copy is gone, the host is listed at %s", at)
		}
	})
}

// TestRejoinAfterTwoMonths keeps hosts offline until their certificates expire. A running
// agent renews automatically, a stopped one is renewed with the CLI, and both keep their node
// IDs.
func TestRejoinAfterTwoMonths(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newSimulation(t, 1, 2)
		defer b.stopAll()
		ids := map[string]fleet.NodeID{}
		for _, name := range []string{"n2", "n3"} {
			ids[name] = b.nodes[name].ID()
			b.crash(name)
		}
		const off = 60 * 24 * time.Hour
		for name := range b.hosts {
			b.skew(name, off)
		}
		later := func() time.Time { return time.Now().Add(off) }

		r, err := enrollment.RejoinHost(t.Context(), enrollment.RejoinOptions{DataDir: b.data("n3"), Now: later, Dial: b.hosts["n3"].DialContext})
		if err != nil || r.Node != ids["n3"] || r.NodeName != "n3" {
			t.Fatalf("rejoin: %+v, %v", r, err)
		}
		for _, name := range []string{"n2", "n3"} {
			b.start(name)
			b.ready(name)
			if id := b.nodes[name].ID(); id != ids[name] {
				t.Errorf("%s is %s now, it was %s", name, id, ids[name])
			}
			leaf := b.nodes[name].self.AgentCert().Leaf
			if left := leaf.NotAfter.Sub(later()); left < 29*24*time.Hour {
				t.Errorf("%s has a certificate for another %s", name, left)
			}
		}
		// Try a host that never enrolled, and one that uses another host's key.
		b.crash("n3")
		stranger, err := identity.GenerateKey()
		if err != nil {
			t.Fatal(err)
		}
		dir, info, err := enrollment.OpenDir(b.data("n3"))
		if err != nil {
			t.Fatal(err)
		}
		_, _, err = (&enrollment.Rejoiner{Dir: dir, Info: info, Key: stranger, Now: later, Dial: b.hosts["n3"].DialContext}).Ask(t.Context(), []string{b.addr("n1")})
		if fleet.KindOf(err) != fleet.NotFound || !strings.Contains(err.Error(), "is not enrolled in this fleet") {
			t.Errorf("rejoin of an unknown host: %v", err)
		}
	})
}

func TestMinorityCommitsNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newSimulation(t, 3, 0)
		defer b.stopAll()
		leader := b.awaitLeader("")
		old := b.nodes[leader].voter.Load()
		var others []*memnet.Host
		for name, h := range b.hosts {
			if name != leader {
				others = append(others, h)
			}
		}
		b.net.Partition([]*memnet.Host{b.hosts[leader], b.host}, others)
		time.Sleep(5 * time.Second)
		if _, err := old.Control.Read(t.Context(), false); fleet.KindOf(err) != fleet.NoQuorum {
			t.Errorf("a read on the minority side: %v, want no quorum", err)
		}
		now := b.awaitLeader(leader)
		if _, err := b.nodes[now].voter.Load().Control.Read(t.Context(), false); err != nil {
			t.Errorf("a read on the majority side: %v", err)
		}
		c := b.client() // reaches only the old leader
		_, err := b.send(c)
		if fleet.KindOf(err) != fleet.NoQuorum {
			t.Errorf("a command on the minority side: %v, want no quorum", err)
		}
		c.Close()
		b.net.HealAll()
		time.Sleep(10 * time.Second)
		var hashes []string
		for name, n := range b.nodes {
			if _, err := n.voter.Load().Control.Read(t.Context(), false); err != nil {
				t.Errorf("read on %s after the partition healed: %v", name, err)
			}
			hashes = append(hashes, n.raftMember().FSM.Hash().String())
		}
		for _, h := range hashes[1:] {
			if h != hashes[0] {
				t.Errorf("states differ after the partition healed: %v", hashes)
			}
		}
	})
}

// TestRepeatedRequestIsAnsweredOnce sends one signed request to every voter.
func TestRepeatedRequestIsAnsweredOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newSimulation(t, 3, 0)
		defer b.stopAll()
		content, _, _ := document.Builtin("AWS-RunShellScript")
		body, err := json.Marshal(ssm.SendCommandRequest{
			DocumentName: "AWS-RunShellScript", DocumentHash: fleet.Sum(content).String(), DocumentHashType: "Sha256",
			Targets: []ssm.Target{{Key: "InstanceIds", Values: []string{"*"}}}, Parameters: map[string][]string{"commands": {"true"}},
			MaxConcurrency: "100%", MaxErrors: "100%",
		})
		if err != nil {
			t.Fatal(err)
		}
		proof := identity.SignProof(b.cred.Key, identity.Proof{
			Fleet: b.cred.Fleet, Operator: b.cred.Operator, Key: b.cred.Key.Public().ID(), Operation: "SendCommand",
			Body: fleet.Sum(body), Nonce: [16]byte{1}, NotAfter: time.Now().Add(5 * time.Minute).UnixNano(),
		})
		ids := map[string]bool{}
		for range 2 {
			for _, n := range b.nodes {
				answer, err := n.voter.Load().Control.Mutate(t.Context(), "SendCommand", body, proof)
				if err != nil {
					t.Fatal(err)
				}
				var sent ssm.SendCommandResult
				if err := json.Unmarshal(answer, &sent); err != nil {
					t.Fatal(err)
				}
				ids[sent.Command.CommandId] = true
			}
		}
		if len(ids) != 1 {
			t.Errorf("one signed request became %d commands: %v", len(ids), ids)
		}
		for id := range ids {
			b.checkInvariants(fleet.CommandID(id))
		}
	})
}
