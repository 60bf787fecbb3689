package downtime

import (
	"testing"
	"time"

	"fleet/node/document"
	"fleet/node/feature/patchrun"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/raftfsm/state"
)

func (*leader) Stamp() time.Time { return time.Now() }

// reboot adds a command that reboots the hosts a and b, which are in the given states.
func (l *leader) reboot(a, b fleet.InvocationState) *fleet.Command {
	c := &fleet.Command{ID: "reboot", DocumentName: document.Reboot, Targets: []fleet.NodeID{"a", "b"}, MaxConcurrency: "2", MaxErrors: "0", Created: 3}
	tx := l.store.Write()
	tx.PutCommand(c)
	tx.PutShard(&state.Shard{Command: c.ID, Rows: []fleet.Invocation{{State: a}, {Index: 1, State: b}}})
	tx.Commit()
	return c
}

func TestRebootGate(t *testing.T) {
	voterIsDown := func(l *leader) {
		tx := l.store.Write()
		tx.PutTrust(&identity.Trust{Voters: []identity.TrustVoter{{Node: "a"}}})
		tx.Commit()
		l.voterDown = true
	}

	for name, test := range map[string]struct {
		b       fleet.InvocationState
		prepare func(*leader)
		held    bool
		reason  string
	}{
		"b is back":      {b: fleet.Success},
		"b is rebooting": {b: fleet.InProgress, held: true},
		"b has failed":   {b: fleet.Failed, held: true, reason: "waiting for b: its reboot failed"},
		"c is off": {
			b: fleet.Success, prepare: func(l *leader) { l.responses["c"] = nil },
			held: true, reason: "waiting for c: it is down, and cluster-max-down is 1",
		},
		"c is being patched": {
			b: fleet.Success, prepare: func(l *leader) { l.rows(fleet.Staged, fleet.Staged, fleet.InProgress) },
			held: true, reason: "waiting for c: command rest is patching it",
		},
		"another voter is down": {b: fleet.Success, prepare: voterIsDown, held: true, reason: "waiting for v2: that voter is down"},
	} {
		l := newLeader(map[string]string{fleet.ClusterLabel: "db", fleet.MaxDownLabel: "1"})
		command := l.reboot(fleet.Staged, test.b)
		if test.prepare != nil {
			test.prepare(l)
		}

		g := New(l)
		held := g.Apart(t.Context(), command)("a")
		if reason := l.firstReason(t, g, command); held != test.held || reason != test.reason {
			t.Errorf("%s: held %v, reason %q", name, held, reason)
		}
	}
}

// firstReason runs the monitor once, and returns what operators see for a command's first host.
func (l *leader) firstReason(t *testing.T, g *Gate, c *fleet.Command) string {
	m := newMonitor(g)
	testcheck.NoError(t, l.SetConditions(t.Context(), m.collectConditions(t.Context(), l.store.View)))
	return patchrun.Reason(l.store.View, c, l.store.Invocation(c.ID, 0))
}

func TestPatchingWaitsForReboot(t *testing.T) {
	l := newLeader(map[string]string{fleet.ClusterLabel: "db"})
	l.reboot(fleet.Staged, fleet.InProgress)
	install := l.store.Command("rest")

	g := New(l)
	held := g.Apart(t.Context(), install)("a")
	if reason := l.firstReason(t, g, install); !held || reason != "waiting for b: command reboot is rebooting it" {
		t.Errorf("held %v, reason %q", held, reason)
	}
}

func TestRebootObstacleIsReported(t *testing.T) {
	const obstacle = "the reboot is waiting for other commands"
	l := newLeader(nil)
	l.responses["a"] = &rpc.PatchStateResponse{Waiting: obstacle}

	if reason := l.firstReason(t, New(l), l.reboot(fleet.InProgress, fleet.Staged)); reason != obstacle {
		t.Errorf("got the reason %q", reason)
	}
}

// rebootOne adds a command, named after its only host, whose delivery deadline has passed.
func (l *leader) rebootOne(id fleet.NodeID, s fleet.InvocationState) *fleet.Command {
	c := &fleet.Command{ID: "reboot-" + fleet.CommandID(id), DocumentName: document.Reboot, Targets: []fleet.NodeID{id}, Created: 3}
	tx := l.store.Write()
	tx.PutCommand(c)
	tx.PutShard(&state.Shard{Command: c.ID, Rows: []fleet.Invocation{{State: s}}})
	tx.Commit()
	return c
}

func TestSingleRebootNamesTheOtherCommand(t *testing.T) {
	for other, want := range map[fleet.InvocationState]string{
		fleet.Pending:          "waiting for a: command reboot-a is pending there",
		fleet.InProgress:       "waiting for a: command reboot-a is rebooting it",
		fleet.CancelInProgress: "waiting for a: it has not confirmed the cancellation of command reboot-a",
	} {
		l := newLeader(map[string]string{fleet.ClusterLabel: "db"})
		l.rebootOne("a", other)
		command := l.rebootOne("b", fleet.Pending)

		g := New(l)
		held := g.Apart(t.Context(), command)("b")
		if reason := l.firstReason(t, g, command); !held || reason != want {
			t.Errorf("held %v, reason %q, want %q", held, reason, want)
		}
		if reason := l.firstReason(t, New(l), command); reason != want {
			t.Errorf("under a new leader: reason %q, want %q", reason, want)
		}
	}
}

// A host that is draining for its reboot gets the leader's permission, is recorded as drained, and raises no warning.
func TestRebootWithScriptsIsFollowed(t *testing.T) {
	l := newLeader(map[string]string{fleet.ClusterLabel: "db"})
	command := *l.reboot(fleet.InProgress, fleet.Staged)
	command.DocumentName = document.DrainAndReboot
	tx := l.store.Write()
	tx.PutCommand(&command)
	tx.Commit()
	g := New(l)

	resp, err := g.handlePatchBegin(t.Context(), identity.Peer{Node: "a"}, &rpc.PatchBeginRequest{Command: command.ID, Drains: true})
	testcheck.NoError(t, err)
	if resp.Wait != "" || resp.Stop != "" {
		t.Fatalf("got %+v, want permission to drain", resp)
	}

	l.responses["a"] = &rpc.PatchStateResponse{Drained: true, Trouble: "its reboot has not finished"}
	l.firstReason(t, g, &command)
	if got, want := l.store.PatchHost("a"), (state.PatchHost{Kind: state.PatchInstalling, Drained: true}); got != want {
		t.Errorf("the host is recorded as %+v, want %+v", got, want)
	}
	if held := g.Apart(t.Context(), &command)("b"); !held {
		t.Error("the other member may start, want it to wait")
	}
}
