package downtime

import (
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/lib/wire"
	"fleet/node/peer/rpc"
	"fleet/node/spec/definition"
	"fleet/raftfsm/state"
)

// edit changes the command "rest".
func (l *leader) edit(change func(*state.Txn, *fleet.Command)) {
	tx := l.store.Write()
	defer tx.Commit()
	c := *tx.Command("rest")
	change(tx, &c)
	tx.PutCommand(&c)
}

func TestWhichCommandsInstall(t *testing.T) {
	const (
		script = `{action: "aws:runShellScript", name: s, inputs: {runCommand: ["echo fleet:patch"]}}`
		scan   = `{action: "fleet:patch", name: s, inputs: {operation: Scan}}`
		custom = `{action: "fleet:patch", name: s, inputs: {operation: Install}}`
		local  = `{action: "aws:runDocument", name: l, inputs: {documentType: LocalPath, documentPath: /x}}`
	)
	for name, c := range map[string]struct {
		document, steps    string
		parameters         wire.StringMap
		takesTurns, begins bool
	}{
		"a session's reason":        {document: "Fleet-Session", parameters: wire.StringMap{"reason": {"fleet:patch"}}},
		"a script's text":           {document: "mine", steps: script},
		"a scan":                    {document: definition.PatchDocument, parameters: wire.StringMap{"Operation": {"Scan"}}},
		"a custom scan":             {document: "mine", steps: scan},
		"a custom installation":     {document: "mine", steps: custom, takesTurns: true, begins: true},
		"a document on the host":    {document: "mine", steps: local, begins: true},
		"a document that it writes": {document: "mine", steps: script + "," + local, takesTurns: true, begins: true},
	} {
		content, _, builtIn := document.Builtin(c.document)
		if !builtIn {
			content = []byte("schemaVersion: '2.2'\nmainSteps: [" + c.steps + "]")
		}
		l := newLeader(nil)
		l.rows(fleet.InProgress, fleet.Staged, fleet.Staged)
		l.edit(func(tx *state.Txn, cmd *fleet.Command) {
			tx.PutContent(content)
			cmd.DocumentName = c.document
			cmd.Document = fleet.Sum(content)
			cmd.Parameters = wire.MustMarshal(c.parameters)
		})

		g := New(l)
		if got := g.Apart(t.Context(), l.store.Command("rest")) != nil; got != c.takesTurns {
			t.Errorf("%s: takes turns: %v", name, got)
		}
		_, err := g.handlePatchBegin(t.Context(), identity.Peer{Node: "a"}, &rpc.PatchBeginRequest{Command: "rest"})
		if (err == nil) != c.begins {
			t.Errorf("%s: PatchBegin returned %v", name, err)
		}
	}
}

// wantAnswer has a host ask for some versions.
func wantAnswer(t *testing.T, g *Gate, id fleet.NodeID, want rpc.PatchBeginResponse, versions ...string) {
	t.Helper()
	got, err := g.handlePatchBegin(t.Context(), identity.Peer{Node: id}, &rpc.PatchBeginRequest{Command: "rest", Packages: versions})
	if err != nil || *got != want {
		t.Errorf("%s: got %+v, %v; want %+v", id, got, err, want)
	}
}

var isCanary = rpc.PatchBeginResponse{Watch: canaryWatch}

func TestHostCannotBeginBeforeItsTurn(t *testing.T) {
	l := newLeader(nil)
	l.rows(fleet.Staged, fleet.Released, fleet.Staged)
	g := New(l)

	wantAnswer(t, g, "a", rpc.PatchBeginResponse{Wait: "its turn"}, "x")
	if l.commits != 0 {
		t.Errorf("%d changes were committed", l.commits)
	}
	wantAnswer(t, g, "b", isCanary, "x")
}

func TestRepeatedBeginCommitsNothing(t *testing.T) {
	l := newLeader(nil)
	l.rows(fleet.InProgress, fleet.Staged, fleet.Staged)
	g := New(l)
	for i := range 50 {
		_, err := g.handlePatchBegin(t.Context(), identity.Peer{Node: "a"}, &rpc.PatchBeginRequest{Command: "rest", Drains: i%2 == 0})
		testcheck.NoError(t, err)
	}
	if l.commits != 1 {
		t.Errorf("%d changes were committed, want 1", l.commits)
	}
}

func TestOneHostCannotVetoAVersion(t *testing.T) {
	for _, first := range []fleet.InvocationState{fleet.Failed, fleet.InProgress} {
		synctest.Test(t, func(t *testing.T) {
			l := newLeader(nil)
			l.edit(func(_ *state.Txn, c *fleet.Command) { c.MaxErrors = "2" })
			l.rows(fleet.InProgress, fleet.InProgress, fleet.InProgress)
			g := New(l)
			wantAnswer(t, g, "a", isCanary, "x", "x")
			wantAnswer(t, g, "b", rpc.PatchBeginResponse{Wait: "a, the canary for x"}, "x")

			// The first canary fails, or withholds its result.
			l.rows(first, fleet.InProgress, fleet.InProgress)
			time.Sleep(8 * time.Minute)
			wantAnswer(t, g, "b", isCanary, "x")
			wantAnswer(t, g, "c", rpc.PatchBeginResponse{Wait: "b, the canary for x"}, "x")

			l.rows(first, fleet.Success, fleet.InProgress)
			wantAnswer(t, g, "c", rpc.PatchBeginResponse{}, "x")

			l.rows(first, fleet.Failed, fleet.InProgress)
			wantAnswer(t, g, "c", rpc.PatchBeginResponse{Stop: "b, the canary for x, did not succeed"}, "x")
		})
	}
}

func TestVersionsOfOneCanaryAreBounded(t *testing.T) {
	var versions []string
	for i := range 20_000 {
		versions = append(versions, strconv.Itoa(i))
	}
	l := newLeader(nil)
	l.rows(fleet.InProgress, fleet.InProgress, fleet.Staged)
	g := New(l)

	wantAnswer(t, g, "a", isCanary, versions...)
	wantAnswer(t, g, "b", isCanary, versions[len(versions)-1])
}
