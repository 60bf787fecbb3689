package recordings

import (
	"context"
	"io"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
)

// commandWorld is a host with one open session, and a voter.
type commandWorld struct {
	dir    string
	spool  *Spool
	voter  *Store
	report rpc.SessionReport
	lost   error    // returned to the host after the voter has handled a report
	lines  []string // the number and text of each audited command, or how many were omitted
}

func newCommandWorld(t *testing.T) *commandWorld {
	w := &commandWorld{dir: t.TempDir(), voter: storeIn(t.TempDir())}
	w.voter.note = func(a fleet.Activity) {
		if a.Action != fleet.ActionSessionCommand || a.Operator != "ana" || a.Account() != "deploy" || a.Hosts[0].ID != web1 {
			t.Errorf("got the line %+v", a)
		}
		w.lines = append(w.lines, a.Detail["Number"]+":"+a.Detail[fleet.DetailCommandLine]+a.Detail[fleet.DetailOmitted])
	}
	putCommand(w.voter, 1, web1, "ana", "deploy")

	w.start()
	w.report.Summary = fleet.SessionSummary{CommandId: sessionID(1), Operator: "forged", Began: fleet.InstantOf(time.Now().UnixNano())}
	w.spool.Put(w.report)
	return w
}

func (w *commandWorld) start() {
	w.spool = OpenSpool(w.dir, func(ctx context.Context, r *rpc.SessionReport) error {
		check(r.Validate())
		if _, err := w.voter.handleReportSession(ctx, identity.Peer{Node: web1}, r); err != nil {
			return err
		}
		return w.lost
	}, time.Now, discard)
}

func (w *commandWorld) exec(line string) { w.spool.AddCommand(sessionID(1), line, 0) }

func (w *commandWorld) end(t *testing.T) {
	w.report.Summary.Ending = "closed"
	w.spool.Put(w.report)
	w.spool.Flush(t.Context(), sessionID(1))
}

func TestSessionCommandsAreAuditedOnce(t *testing.T) {
	w := newCommandWorld(t)
	w.exec("one")
	w.lost = io.ErrClosedPipe
	w.spool.Flush(t.Context(), sessionID(1))
	w.lost = nil
	w.exec("two")
	w.spool.Flush(t.Context(), sessionID(1))
	if want := []string{"1:one", "2:two"}; !slices.Equal(w.lines, want) {
		t.Errorf("while the session is open: got %q, want %q", w.lines, want)
	}

	w.exec("three")
	w.start() // the agent crashed
	w.spool.Flush(t.Context(), sessionID(1))
	if want := []string{"1:one", "2:two", "3:three"}; !slices.Equal(w.lines, want) || len(w.spool.entries) > 0 {
		t.Errorf("got %q, want %q; %d entries are left", w.lines, want, len(w.spool.entries))
	}
}

func TestSessionCommandsAreBounded(t *testing.T) {
	w := newCommandWorld(t)
	for i := range rpc.MaxSessionCommands + 50 {
		w.exec("true")
		if i%100 == 0 {
			w.spool.Flush(t.Context(), sessionID(1))
		}
	}
	w.end(t)
	if n := len(w.lines); n != rpc.MaxSessionCommands+1 || w.lines[n-1] != ":50" {
		t.Errorf("got %d lines, ending with %q", n, w.lines[n-1])
	}
}

func TestWaitingCommandsAreBounded(t *testing.T) {
	const sent = 40
	w := newCommandWorld(t)
	for range sent {
		w.exec(strings.Repeat("é", rpc.MaxSessionCommand))
	}
	w.start() // the entry must still load
	w.spool.Flush(t.Context(), sessionID(1))

	audited := len(w.lines) - 1
	if audited < 1 || audited == sent || !strings.HasSuffix(w.lines[0], "é…") || w.lines[audited] != ":"+strconv.Itoa(sent-audited) {
		t.Errorf("got %.20q", w.lines)
	}
}

func TestHostCannotFloodTrailWithCommands(t *testing.T) {
	k := storeIn(t.TempDir())
	lines := 0
	k.note = func(fleet.Activity) { lines++ }
	var commands []rpc.SessionCommand
	for i := range rpc.MaxSessionCommands {
		commands = append(commands, rpc.SessionCommand{Number: i + 1, Line: "true"})
	}

	var err error
	for n := 0; err == nil && n < 10; n++ {
		putCommand(k, n, web1, "ana", "deploy")
		report := &rpc.SessionReport{Summary: fleet.SessionSummary{CommandId: sessionID(n)}, Commands: commands}
		_, err = k.handleReportSession(t.Context(), identity.Peer{Node: web1}, report)
	}
	if fleet.KindOf(err) != fleet.Throttled || lines%len(commands) != 0 {
		t.Errorf("got %d lines and the error %v", lines, err)
	}
}
