package downtime

import (
	"cmp"
	"context"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/feature/patchrun"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/lib/wire"
	"fleet/node/peer/rpc"
	"fleet/node/spec/definition"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// leader is a Host with a store. A host that is absent from responses is healthy, and one with
// a nil entry is down.
type leader struct {
	Host
	store     *state.Store
	voterDown bool
	responses map[fleet.NodeID]*rpc.PatchStateResponse
	commits   int // how often a condition has changed
}

func (*leader) ID() fleet.NodeID      { return "v1" }
func (*leader) Leads() bool           { return true }
func (l *leader) Store() *state.Store { return l.store }

func (l *leader) AbsentVoter(context.Context) fleet.NodeID {
	if l.voterDown {
		return "v2"
	}
	return ""
}

func (l *leader) PatchState(_ context.Context, id fleet.NodeID, _ *rpc.PatchStateRequest) (*rpc.PatchStateResponse, error) {
	if resp, listed := l.responses[id]; !listed || resp != nil {
		return cmp.Or(resp, new(rpc.PatchStateResponse)), nil
	}
	return nil, fleet.Errorf(fleet.Unavailable, "down")
}

func (l *leader) SetConditions(_ context.Context, notes []entry.Note) error {
	tx := l.store.Write()
	defer tx.Commit()
	for _, n := range notes {
		if n.Value != tx.ConditionValue(n.Condition) {
			l.commits++
		}
		if n.Value != "" {
			tx.PutCondition(&state.Condition{Key: n.Condition, Value: n.Value})
		} else if old := tx.Condition(n.Condition); old != nil {
			tx.DeleteCondition(old)
		}
	}
	return nil
}

// newLeader has the hosts a, b and c, which wait for their turn in the command "rest" of a rollout with canaries.
func newLeader(labels map[string]string) *leader {
	l, hosts := &leader{store: state.New(), responses: map[fleet.NodeID]*rpc.PatchStateResponse{}}, []fleet.NodeID{"a", "b", "c"}
	tx := l.store.Write()
	for _, id := range hosts {
		tx.PutNode(&fleet.Node{ID: id, Name: string(id), Labels: labels})
	}
	install := wire.MustMarshal(map[string][]string{"Operation": {fleet.PatchInstall}})
	tx.PutCommand(&fleet.Command{ID: "first", Comment: "install missing patches: canaries", DocumentName: definition.PatchDocument, Parameters: install, Ended: 1})
	tx.PutCommand(&fleet.Command{
		ID: "rest", Comment: "hosts (run first)", DocumentName: definition.PatchDocument, Targets: hosts, MaxConcurrency: "3", MaxErrors: "1",
		ExecutionSeconds: 1800, Parameters: install, Created: 2,
	})
	tx.Commit()
	l.rows(fleet.Staged, fleet.Staged, fleet.Staged)
	return l
}

func (l *leader) rows(a, b, c fleet.InvocationState) {
	tx := l.store.Write()
	tx.PutShard(&state.Shard{Command: "rest", Rows: []fleet.Invocation{{State: a}, {Index: 1, State: b}, {Index: 2, State: c}}})
	tx.Commit()
}

func TestClusterGate(t *testing.T) {
	type responses = map[fleet.NodeID]*rpc.PatchStateResponse
	dead := &rpc.PatchStateResponse{Trouble: "dead", Drained: true}
	for name, c := range map[string]struct {
		responses responses
		maxDown   string
		patching  bool // an earlier leader let b begin
		wait      string
	}{
		"healthy":            {},
		"failed":             {responses: responses{"b": dead}, wait: "b: still drained: dead"},
		"both failed":        {responses: responses{"a": dead, "b": dead}},
		"lost in its reboot": {responses: responses{"b": nil}, patching: true, maxDown: "2", wait: "b: it has not returned from its installation"},
		"back":               {patching: true},
		"off":                {responses: responses{"b": nil}, wait: "b: it is down, and cluster-max-down is 1"},
		"off and binding":    {responses: responses{"b": nil}, maxDown: "1", wait: "b: it is down, and cluster-max-down is 1"},
		"a mistyped limit":   {responses: responses{"b": nil}, maxDown: "one", wait: "b: it is down, and cluster-max-down is 1"},
		"drained, one off":   {responses: responses{"a": dead, "b": nil}, maxDown: "1"},
		"failed but serving": {responses: responses{"a": {Trouble: "a package"}, "b": nil}, maxDown: "1", wait: "b: it is down, and cluster-max-down is 1"},
		"within the limit":   {responses: responses{"b": nil}, maxDown: "2"},
	} {
		labels := map[string]string{fleet.ClusterLabel: "db"}
		if c.maxDown != "" {
			labels[fleet.MaxDownLabel] = c.maxDown
		}
		l, req := newLeader(labels), &rpc.PatchBeginRequest{Command: "rest"}
		if c.patching {
			l.rows(fleet.Staged, fleet.InProgress, fleet.Staged)
			_, err := New(l).handlePatchBegin(t.Context(), identity.Peer{Node: "b"}, req)
			testcheck.NoError(t, err)
		}
		l.rows(fleet.Staged, fleet.Staged, fleet.Staged)
		l.responses = c.responses
		g := New(l)
		held := g.Apart(t.Context(), l.store.Command("rest"))("a")
		l.rows(fleet.InProgress, fleet.Staged, fleet.Staged)
		resp, err := g.handlePatchBegin(t.Context(), identity.Peer{Node: "a"}, req)
		testcheck.NoError(t, err)
		if warnings := g.FleetWarnings(); held != (c.wait != "") || resp.Wait != c.wait || len(warnings) > 0 {
			t.Errorf("%s: held %v, answer %+v, warnings %v", name, held, resp, warnings)
		}
	}
}

func TestCanaryForEachVersion(t *testing.T) {
	l := newLeader(nil)
	l.rows(fleet.InProgress, fleet.InProgress, fleet.InProgress)
	g := New(l)
	ask := func(id fleet.NodeID, want rpc.PatchBeginResponse, packages ...string) {
		t.Helper()
		if got, err := g.handlePatchBegin(t.Context(), identity.Peer{Node: id}, &rpc.PatchBeginRequest{Command: "rest", Packages: packages}); err != nil || *got != want {
			t.Errorf("%s with %v: %+v, %v; want %+v", id, packages, got, err, want)
		}
	}
	ask("a", rpc.PatchBeginResponse{Watch: 60}, "x")
	ask("a", rpc.PatchBeginResponse{Watch: 60}, "x")
	ask("b", rpc.PatchBeginResponse{Wait: "a, the canary for x"}, "x", "y")
	l.rows(fleet.Success, fleet.InProgress, fleet.InProgress)
	ask("c", rpc.PatchBeginResponse{}, "x")
	ask("b", rpc.PatchBeginResponse{Watch: 60}, "x", "y")
	l.rows(fleet.Success, fleet.Failed, fleet.InProgress)
	ask("c", rpc.PatchBeginResponse{Stop: "b, the canary for y, did not succeed"}, "x", "y")
}

func TestAlarms(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLeader(map[string]string{fleet.ClusterLabel: "db"})
		m := newMonitor(New(l))
		after := func(d time.Duration, responses *rpc.PatchStateResponse, want string) {
			t.Helper()
			l.responses["a"] = responses
			for range 2 {
				testcheck.NoError(t, l.SetConditions(t.Context(), m.collectConditions(t.Context(), l.store.View)))
				time.Sleep(d)
			}
			if got := append(m.FleetWarnings(), fleet.Warning{})[0].Message; got != want {
				t.Errorf("warning %q, want %q", got, want)
			}
		}
		l.rows(fleet.InProgress, fleet.Staged, fleet.Staged)
		after(0, &rpc.PatchStateResponse{Stalled: "Setting up x"}, "patching a: the installation hangs at: Setting up x")
		after(0, &rpc.PatchStateResponse{Drained: true}, "")
		after(2*time.Minute, nil, "")
		after(time.Minute, nil, "patching a: still drained: it has not returned from its reboot or installation")
		l.rows(fleet.Failed, fleet.Staged, fleet.Staged)
		after(0, &rpc.PatchStateResponse{Trouble: "dead"}, "patching a: dead")
		if got := patchrun.Reason(l.store.View, l.store.Command("rest"), l.store.Invocation("rest", 1)); got != "waiting for a: dead" {
			t.Errorf("b is %q", got)
		}
		after(0, new(rpc.PatchStateResponse), "")
	})
}
