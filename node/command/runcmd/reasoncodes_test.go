package runcmd

import (
	"context"
	"fmt"
	"slices"
	"testing"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/spec/definition"
	"fleet/node/system/process"
)

func combine(action string, outcomes ...Outcome) Outcome {
	var steps []document.Step
	for i := range outcomes {
		steps = append(steps, document.Step{Name: fmt.Sprint("s", i), Action: action})
	}
	return documentOutcome(steps, outcomes)
}

// fleet.HasReason reads the text of a result without codes, so the text must imply exactly those that the host signs.
func TestCodesAgreeWithText(t *testing.T) {
	type codes = []fleet.ReasonCode
	var (
		ran         = Outcome{State: fleet.Success}
		unsupported = skippedAsUnsupported("aws:applications", "Linux")
		outputHeld  = shellOutcome(context.Background(), process.Exit{Held: true}, 0, process.Limits{})
		_, problems = on("Windows").Met("Linux")
		excluded    = skippedByPrecondition(on("Windows"), "Linux", problems)
		unmet       = skippedByPrecondition(nil, "Linux", []string{`"StringEquals": [{{ a }}, b]`})
	)
	nested := combine(ActionScript, unsupported)
	nested.Skipped, nested.nestedSkip = false, true

	for _, c := range []struct {
		name  string
		steps []Outcome
		want  codes
	}{
		{"a plain success", []Outcome{ran}, nil},
		{"one step for Windows", []Outcome{excluded}, codes{fleet.StepsSkipped, fleet.NoStepRan, fleet.OtherPlatform}},
		{"one unmet precondition", []Outcome{unmet}, codes{fleet.StepsSkipped, fleet.NoStepRan}},
		{"one unsupported step", []Outcome{unsupported}, codes{fleet.StepsSkipped, fleet.NoStepRan, fleet.OtherPlatform}},
		{"all steps skipped", []Outcome{unmet, excluded}, codes{fleet.NoStepRan, fleet.OtherPlatform}},
		{"a step for each system", []Outcome{ran, excluded}, codes{fleet.StepsSkipped}},
		{"an unsupported step among others", []Outcome{ran, unsupported}, codes{fleet.StepsSkipped, fleet.OtherPlatform, fleet.StepUnsupported}},
		{"an unsupported step in a nested document", []Outcome{ran, nested}, codes{fleet.OtherPlatform, fleet.StepUnsupported}},
		{"output cut", []Outcome{outputHeld, ran}, codes{fleet.OutputCut}},
		{"output cut before a failure", []Outcome{outputHeld, failed("exit code 1")}, codes{fleet.OutputCut}},
	} {
		t.Run(c.name, func(t *testing.T) {
			whole := combine(ActionScript, c.steps...)

			for _, code := range (codes{fleet.StepsSkipped, fleet.NoStepRan, fleet.OtherPlatform, fleet.StepUnsupported, fleet.OutputCut}) {
				signed, inText := slices.Contains(whole.ReasonCodes, code), fleet.HasReason(code, whole.Reason)
				if want := slices.Contains(c.want, code); signed != want || inText != want {
					t.Errorf("%s: signed is %t, and in %q it is %t, want %t", code, signed, whole.Reason, inText, want)
				}
			}
		})
	}
}

func TestLaterRebootSettlesRemark(t *testing.T) {
	installed := Outcome{State: fleet.Success, Patch: &fleet.PatchRemark{Left: "any text", LeftCode: fleet.RebootPending}}
	rebooted := Outcome{State: fleet.Success, Patch: &fleet.PatchRemark{Rebooted: true}}

	if got := combine(definition.PatchAction, installed, Outcome{State: fleet.Success}).Patch; got == nil || !got.AwaitsReboot() {
		t.Errorf("without a reboot, the remark is %+v, want a pending reboot", got)
	}
	if got := combine(definition.PatchAction, installed, rebooted).Patch; got == nil || got.Left != "" || !got.Rebooted {
		t.Errorf("after a reboot, the remark is %+v, want only the reboot", got)
	}
}

func TestHostRefusesUnknownCapability(t *testing.T) {
	if err := checkCapabilities(map[string][]string{fleet.NeedsParameter: {string(fleet.CanQuote)}}); err != nil {
		t.Errorf("a known capability is refused: %v", err)
	}

	err := checkCapabilities(map[string][]string{fleet.NeedsParameter: {"Teleport"}})

	if got := refusalCode(err); got != fleet.HostTooOld {
		t.Errorf("got %v with the code %q, want %s", err, got, fleet.HostTooOld)
	}
}
