package copying

import (
	"encoding/json"
	"slices"
	"testing"

	"fleet/node/fleet"
	"fleet/node/protocol/filecopy"
)

func success(report filecopy.Report) *fleet.InvocationEvent {
	b, _ := json.Marshal(report)
	return &fleet.InvocationEvent{StatusDetails: fleet.Success.Details(), Stdout: fleet.OutputText{Text: string(b)}}
}

// The agent may have stopped after it replaced the files.
func TestInterruptedHostIsNotUnchanged(t *testing.T) {
	c, h := &Copy{}, &Host{}
	c.record(h, &fleet.InvocationEvent{StatusDetails: fleet.Interrupted.Details()})
	if c.record(h, success(filecopy.Report{})); h.Status != Copied {
		t.Errorf("got %q, want %q", h.Status, Copied)
	}
}

func TestResultNamesAnAlteringPeer(t *testing.T) {
	h, peer := &Host{}, &Host{Name: "web1"}
	c := &Copy{byID: map[fleet.NodeID]*Host{"mi-00000000000000001": peer}}
	c.record(h, success(filecopy.Report{Corrupt: []fleet.NodeID{"mi-00000000000000001"}}))
	if !slices.Equal(h.Corrupt, []string{"web1"}) || !peer.suspect {
		t.Errorf("got %v and suspect=%v, want web1 named and avoided", h.Corrupt, peer.suspect)
	}
}

func TestDryRunNeverReportsACopy(t *testing.T) {
	for output, want := range map[string]string{"": Failed, "{}\n": Unchanged, "{\"Changed\":2}\ndelete a\ndelete trunc": WouldChange} {
		c, h := &Copy{Options: Options{Rules: filecopy.Rules{DryRun: true}}}, &Host{}
		c.record(h, &fleet.InvocationEvent{StatusDetails: fleet.Interrupted.Details()})
		c.record(h, &fleet.InvocationEvent{StatusDetails: fleet.Success.Details(), Stdout: fleet.OutputText{Text: output}})
		if h.Status != want || want == WouldChange && !slices.Equal(h.Changes, []string{"delete a"}) {
			t.Errorf("%q: got %s and %q, want %s", output, h.Status, h.Changes, want)
		}
	}
}
