package fleet

import "testing"

func TestQuotedTextHasNoCode(t *testing.T) {
	for code, reason := range map[ReasonCode]string{
		HostBusy:         ReasonBusy + ": 5 from ann",
		HostDrained:      "still drained: it went offline",
		HostTooOld:       "fleet:copy is " + ReasonUnsupported,
		OutputCut:        "step a: " + ReasonOutputCut,
		OutputLost:       ReasonOutputLost,
		NoCanary:         ReasonNoCanary + " or needs an upgrade",
		PatchesUnmatched: "task patch: --only a,b" + ReasonUnmatched + "; 1 not fully patched",
		AgentLacksTable:  "the agent is older than 0.4.0: upgrade it",
	} {
		if !HasReason(code, reason) {
			t.Errorf("%q lacks the code %s", reason, code)
		}
		if quoted := `the script printed "` + reason + `"`; HasReason(code, quoted) {
			t.Errorf("%q has the code %s", quoted, code)
		}
	}
}

func TestQuotedTextIsNoRemark(t *testing.T) {
	const left = "needs a reboot (linux)"
	for reason, want := range map[string]string{
		"rebooted; not fully patched: " + left:              left,
		"step a: x; step patch: not fully patched: " + left: left,
		"step 1: drain; patch: not fully patched: " + left:  left,
		"step a: changed /not fully patched: " + left:       "",
	} {
		if got := ParsePatchRemark(reason); got.Left != want || got.AwaitsReboot() != (want != "") {
			t.Errorf("%q leaves %q, want %q", reason, got.Left, want)
		}
	}
}

func TestResultCode(t *testing.T) {
	for _, c := range []struct {
		state  InvocationState
		reason string
		want   ReasonCode
	}{
		{Undeliverable, ReasonOffline, HostOffline},
		{Failed, ReasonOffline, ""},
		{DeliveryTimedOut, ReasonNotAttempted, HostNotAttempted},
		{DeliveryTimedOut, ReasonNotTaken + "the disk is full", HostDeclined},
		{DeliveryTimedOut, ReasonNotTaken + ReasonBusy, HostBusy},
		{DeliveryTimedOut, "too late; " + ReasonBusy, HostBusy},
		{ExecutionTimedOut, "timed out; " + ReasonBusy, ""},
		{Interrupted, ReasonReplaced, HostRemoved},
	} {
		e := InvocationEvent{StatusDetails: c.state.Details(), Reason: c.reason}
		if got := e.Code(); got != c.want {
			t.Errorf("%s with %q: got %q, want %q", e.StatusDetails, c.reason, got, c.want)
		}
	}
}

func TestCodesOverruleText(t *testing.T) {
	reworded := Invocation{Reason: "nothing to do here", ReasonCodes: []ReasonCode{NoStepRan}}
	if !reworded.Has(NoStepRan) {
		t.Errorf("%+v lacks the code %s", reworded, NoStepRan)
	}

	quoting := Invocation{Reason: ReasonNoStepRan, ReasonCodes: []ReasonCode{OutputCut}}
	if quoting.Has(NoStepRan) {
		t.Errorf("%+v has the code %s", quoting, NoStepRan)
	}

	released := Invocation{Reason: ReasonNoStepRan}
	if !released.Has(NoStepRan) {
		t.Errorf("%+v lacks the code %s", released, NoStepRan)
	}
}

func TestSignedRemarkOverrulesText(t *testing.T) {
	row := Invocation{Reason: "canary", PatchRemark: &PatchRemark{Left: "restart the machine", LeftCode: RebootPending}}

	if got := row.Remark(); got.Canary || !got.AwaitsReboot() || got.HasSnapshotGap() {
		t.Errorf("got %+v, want the signed remark", got)
	}
}
