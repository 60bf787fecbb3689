package fleet

// A reason is text for people. Programs decide by the codes that accompany it, which hosts sign and voters
// store from feature level 8. Older records have no codes, so HasReason derives them from the text.

import (
	"cmp"
	"slices"

	"fleet/node/ssm"
	"fleet/node/storedreason"
)

// A ReasonCode identifies a kind of reason, whatever its wording. Codes are signed, stored and returned
// by the API: do not rename them.
type ReasonCode string

// Codes of a command's result that the voters set.
const (
	HostOffline       ReasonCode = "HostOffline"
	HostNotReached    ReasonCode = "HostNotReached"
	HostNotAttempted  ReasonCode = "HostNotAttempted" // fleet was late, not the host
	HostDeclined      ReasonCode = "HostDeclined"
	HostSilent        ReasonCode = "HostSilent"
	HostAbandoned     ReasonCode = "HostAbandoned"
	HostRemoved       ReasonCode = "HostRemoved"
	HostRemovedBefore ReasonCode = "HostRemovedBefore"
)

// Codes of a command's result that its host signs.
const (
	HostBusy        ReasonCode = "HostBusy"
	HostForgot      ReasonCode = "HostForgot"      // its journal does not reach back to the command
	HostTooOld      ReasonCode = "HostTooOld"      // the leader also sets it, for a missing Capability
	StepsSkipped    ReasonCode = "StepsSkipped"    // the reason is only about skipped steps
	OtherPlatform   ReasonCode = "OtherPlatform"   // steps were skipped because of the host's operating system
	NoStepRan       ReasonCode = "NoStepRan"       // preconditions or the operating system ruled out every step
	StepUnsupported ReasonCode = "StepUnsupported" // some steps ran, but another that was meant for the host cannot run there
	StepOmitted     ReasonCode = "StepOmitted"     // a success is incomplete: a step cannot run on the host, or cannot be checked
	OutputCut       ReasonCode = "OutputCut"       // a background process kept the output open
	StdoutMasked    ReasonCode = "StdoutMasked"    // a secret in stdout was replaced; the reason has no text for it
	StderrMasked    ReasonCode = "StderrMasked"    // the same for stderr

	RebootPending      ReasonCode = "RebootPending"      // in PatchRemark.LeftCode
	SnapshotIncomplete ReasonCode = "SnapshotIncomplete" // in PatchRemark.LeftCode
)

// Codes of runs and their steps.
const (
	OutputLost       ReasonCode = "OutputLost"
	RunFrozen        ReasonCode = "RunFrozen"
	NoCanary         ReasonCode = "NoCanary"
	PatchesUnmatched ReasonCode = "PatchesUnmatched"
	ResultForged     ReasonCode = "ResultForged"   // a success lacks its host's signature
	ResultDoubtful   ReasonCode = "ResultDoubtful" // an older agent may have patched with stale package lists
)

// Codes of UnknownFacts.
const (
	HostDrained     ReasonCode = "HostDrained"
	PatchRunMissed  ReasonCode = "PatchRunMissed"
	SnapshotChanged ReasonCode = "SnapshotChanged"
	AgentLacksTable ReasonCode = "AgentLacksTable"
)

// HasReason reports whether a reason has the code want. It looks at the text only if there are no codes.
// An empty code counts as none.
func HasReason(want ReasonCode, text string, codes ...ReasonCode) bool {
	if cmp.Or(codes...) == "" {
		return storedreason.HasCode(text, string(want))
	}
	return slices.Contains(codes, want)
}

// Limits on the codes of one result.
const (
	maxReasonCodes      = 8
	maxReasonCodeLength = 24
)

// CheckReasonCodes validates what a host has signed besides the text of its reason. remark may be nil.
// Unknown codes are valid, because the host may run a newer release.
func CheckReasonCodes(codes []ReasonCode, remark *PatchRemark) error {
	if len(codes) > maxReasonCodes {
		return Errorf(Invalid, "%d reason codes exceed the limit of %d", len(codes), maxReasonCodes)
	}
	for _, code := range codes {
		if !code.valid() {
			return Errorf(Invalid, "invalid reason code %.32q", string(code))
		}
	}
	if remark != nil {
		return remark.check()
	}
	return nil
}

func (c ReasonCode) valid() bool {
	isOther := func(b byte) bool { return (b < 'A' || b > 'Z') && (b < 'a' || b > 'z') }
	return c != "" && len(c) <= maxReasonCodeLength && !slices.ContainsFunc([]byte(c), isOther)
}

// Has reports whether the row's reason has a code.
func (i *Invocation) Has(code ReasonCode) bool { return HasReason(code, i.Reason, i.ReasonCodes...) }

// Has reports whether the event's reason has a code.
func (e *InvocationEvent) Has(code ReasonCode) bool {
	return HasReason(code, e.Reason, e.ReasonCodes...)
}

// Has reports whether the step's reason has a code.
func (s *ExecutionStep) Has(code ReasonCode) bool { return HasReason(code, s.Reason, s.ReasonCode) }

// Has reports whether the step's reason has a code.
func (s *StepView) Has(code ReasonCode) bool { return HasReason(code, s.Reason, s.ReasonCode) }

// Has reports whether the reason of the run, or of one of its steps, has a code.
func (v *ExecutionView) Has(code ReasonCode) bool {
	inStep := func(s StepView) bool { return s.ReasonCode == code }
	return slices.ContainsFunc(v.Steps, inStep) || HasReason(code, v.Reason, v.ReasonCode)
}

// Has reports whether the problem has a code.
func (u *UnknownFacts) Has(code ReasonCode) bool { return HasReason(code, u.Problem, u.ProblemCode) }

// ReasonCodesOf returns the codes of an invocation in SSM's shape.
func ReasonCodesOf(i *ssm.CommandInvocation) (codes []ReasonCode) {
	for _, code := range i.ReasonCodes {
		codes = append(codes, ReasonCode(code))
	}
	return codes
}

// InvocationHas reports whether the reason of an invocation in SSM's shape has a code.
func InvocationHas(i *ssm.CommandInvocation, code ReasonCode) bool {
	return HasReason(code, i.TraceOutput, ReasonCodesOf(i)...)
}

// Code returns why a host has no result of its own, or "". Voters use it to fill in the field
// ReasonCode.
func (e *InvocationEvent) Code() ReasonCode {
	if e.ReasonCode != "" {
		return e.ReasonCode
	}

	candidates := []ReasonCode{
		HostOffline, HostNotReached, HostNotAttempted, HostDeclined, HostSilent, HostAbandoned, HostRemoved, HostRemovedBefore,
	}
	switch e.StatusDetails {
	case Success.Details(), Failed.Details():
		return "" // the command ran, and may have chosen the text
	case Undeliverable.Details():
		candidates = slices.Insert(candidates, 0, HostTooOld, HostForgot)
	case DeliveryTimedOut.Details():
		candidates = slices.Insert(candidates, 0, HostBusy)
	}

	if i := slices.IndexFunc(candidates, e.Has); i >= 0 {
		return candidates[i]
	}
	return ""
}

// PlainReason rewords a stored reason for people. Use it only for display.
func PlainReason(reason string) string { return storedreason.PlainReason(reason) }
