package fleet

// This file translates the text of reasons into typed values. Hosts sign that text, and relays,
// voters and archives of every release verify it, so the signed result itself has no code.
//
// A reason can quote a script's output or a user's input. Match a token only where fleet writes it:
// at the start or the end of a reason, or of one of its clauses.

import (
	"cmp"
	"slices"
	"strings"
)

// A ReasonCode identifies a kind of reason, whatever its wording.
type ReasonCode string

// Known reason codes. The API returns their values.
const (
	HostOffline       ReasonCode = "HostOffline"
	HostNotReached    ReasonCode = "HostNotReached"
	HostNotAttempted  ReasonCode = "HostNotAttempted" // fleet was late, not the host
	HostDeclined      ReasonCode = "HostDeclined"
	HostSilent        ReasonCode = "HostSilent"
	HostAbandoned     ReasonCode = "HostAbandoned"
	HostRemoved       ReasonCode = "HostRemoved"
	HostRemovedBefore ReasonCode = "HostRemovedBefore"
	HostBusy          ReasonCode = "HostBusy"
	HostDrained       ReasonCode = "HostDrained"
	HostForgot        ReasonCode = "HostForgot" // its journal does not reach back to the command
	HostTooOld        ReasonCode = "HostTooOld"
	StepsSkipped      ReasonCode = "StepsSkipped"
	OtherPlatform     ReasonCode = "OtherPlatform"   // steps were skipped because of the host's operating system
	NoStepRan         ReasonCode = "NoStepRan"       // preconditions or the operating system ruled out every step
	StepUnsupported   ReasonCode = "StepUnsupported" // some steps ran, but another that was meant for the host cannot run there
	OutputCut         ReasonCode = "OutputCut"
	OutputLost        ReasonCode = "OutputLost"
	RunFrozen         ReasonCode = "RunFrozen"
	NoCanary          ReasonCode = "NoCanary"
	PatchesUnmatched  ReasonCode = "PatchesUnmatched"
	PatchRunMissed    ReasonCode = "PatchRunMissed"
	SnapshotChanged   ReasonCode = "SnapshotChanged"
	NewlyApproved     ReasonCode = "NewlyApproved"
	VoterFenced       ReasonCode = "VoterFenced"
	LinesRemoved      ReasonCode = "LinesRemoved"
	BinaryTooLarge    ReasonCode = "BinaryTooLarge"
	AgentLacksTable   ReasonCode = "AgentLacksTable"
)

// A matcher reports whether a text has a certain form.
type matcher func(text string) bool

var reasonForms = map[ReasonCode]matcher{
	// Replicated code uses these seven, so changing one requires a feature level.
	HostOffline:      matchExact(ReasonOffline),
	HostNotReached:   matchExact(ReasonNotDelivered),
	HostNotAttempted: matchExact(ReasonNotAttempted),
	HostDeclined:     matchPrefix(ReasonNotTaken),
	HostSilent:       matchExact(ReasonNotReported, ReasonSilentReleased, ReasonSilentBegun),
	NoStepRan:        isWholeSkip,
	StepUnsupported:  isPartialSkip,

	HostAbandoned:     matchExact(ReasonAbandoned),
	HostRemoved:       matchExact(ReasonRemoved, ReasonReplaced),
	HostRemovedBefore: matchExact(ReasonRemovedBefore, ReasonReplacedBefore, ReasonLeftBefore),
	HostBusy:          isBusy,
	HostDrained:       matchPrefix(ReasonDrained),
	HostForgot:        matchFirstLineSuffix(ReasonMayHaveRun),
	HostTooOld:        inClause(matchFirstLineSuffix(ReasonUnsupported, "interpolationType: it must be ENV_VAR or text")), // 0.2.0 agents report the second string
	StepsSkipped:      matchPrefix(ReasonSkipped),
	OtherPlatform:     inClause(isPlatformSkip),
	OutputCut:         matchStepWarning(ReasonOutputCut),
	OutputLost:        matchPrefix(ReasonOutputLost),
	RunFrozen:         matchPrefix(ReasonFreeze),
	NoCanary:          matchPrefix(ReasonNoCanary),
	PatchesUnmatched:  inClause(isUnmatched),
	PatchRunMissed:    matchPrefix(ReasonUnreached),
	SnapshotChanged:   matchPrefix(ReasonOtherSnapshot),
	NewlyApproved:     matchPrefix(ReasonNewlyApproved, ReasonStale+ReasonNewlyApproved),
	VoterFenced:       matchPrefix(ReasonRecovered),
	LinesRemoved:      matchPrefix(ReasonLinesRemoved),
	AgentLacksTable:   matchFirstLineSuffix(ReasonUpgradeAgent), // in UnknownFacts.Problem

	// The errors with which 0.2.0 rejects a large binary: on a host, on the voter that receives it,
	// and on the second voter.
	BinaryTooLarge: inClause(matchFirstLineSuffix("from 1 to 67108864 bytes", "at most 67108864", "where 67108864 are allowed")),
}

// In reports whether a reason has the code.
func (c ReasonCode) In(reason string) bool {
	matches := reasonForms[c]
	return matches != nil && matches(reason)
}

// Code returns why a host has no result of its own, or "". It also works with voters before 0.5.0,
// which omit the field ReasonCode.
func (e *InvocationEvent) Code() ReasonCode {
	return cmp.Or(e.ReasonCode, resultCode(e.StatusDetails, e.Reason))
}

func resultCode(statusDetails, reason string) ReasonCode {
	switch {
	case statusDetails == Success.Details(), statusDetails == Failed.Details():
		return "" // the command ran, and may have chosen the text
	case statusDetails == Undeliverable.Details() && HostTooOld.In(reason):
		return HostTooOld
	case statusDetails == Undeliverable.Details() && HostForgot.In(reason):
		return HostForgot
	case statusDetails == DeliveryTimedOut.Details() && HostBusy.In(reason):
		return HostBusy
	}

	for _, code := range []ReasonCode{
		HostOffline, HostNotReached, HostNotAttempted, HostDeclined, HostSilent, HostAbandoned, HostRemoved, HostRemovedBefore,
	} {
		if code.In(reason) {
			return code
		}
	}
	return ""
}

// FellSilent is HostSilent.In, kept for backward compatibility.
func FellSilent(reason string) bool { return HostSilent.In(reason) }

// OutputWasCut is OutputCut.In, kept for backward compatibility.
func OutputWasCut(reason string) bool { return OutputCut.In(reason) }

// ParsePatchRemark is the inverse of PatchRemark.String. It ignores other text.
func ParsePatchRemark(reason string) PatchRemark {
	r := ParseLevel6PatchRemark(reason)
	if !matchStepWarning(remarkLeft)(reason) {
		r.Left = ""
	}
	return r
}

// ParseLevel6PatchRemark is ParsePatchRemark for replicated code at feature level 6, which finds
// Left anywhere in the text. Each part of a remark is optional, but their order is fixed:
//
//	canary; rebooted; nothing matches vim,curl; not fully patched: needs a reboot
func ParseLevel6PatchRemark(reason string) (r PatchRemark) {
	reason, r.Left, _ = strings.Cut(reason, remarkLeft)
	reason, r.Canary = strings.CutPrefix(reason+"; ", remarkCanary)
	reason, r.Rebooted = strings.CutPrefix(reason, remarkRebooted)
	if rest, ok := strings.CutPrefix(reason, remarkUnmatched); ok {
		list, _, _ := strings.Cut(rest, "; ")
		r.Unmatched = strings.Split(list, ",")
	}
	return r
}

// AwaitsReboot reports whether all packages are in place, and take effect after a reboot.
func (r PatchRemark) AwaitsReboot() bool { return strings.HasPrefix(r.Left, ReasonNeedsReboot) }

// HasSnapshotGap reports whether the host's snapshot could not supply a repository or a patch.
// Replicated code uses it, so changing it requires a feature level.
func (r PatchRemark) HasSnapshotGap() bool { return strings.HasPrefix(r.Left, ReasonSnapshotGap) }

func matchExact(tokens ...string) matcher {
	return func(text string) bool { return slices.Contains(tokens, text) }
}

func matchPrefix(tokens ...string) matcher {
	return func(text string) bool {
		return slices.ContainsFunc(tokens, func(token string) bool { return strings.HasPrefix(text, token) })
	}
}

// matchFirstLineSuffix matches the end of the first line, because 0.2.0 lists further errors on other lines.
func matchFirstLineSuffix(tokens ...string) matcher {
	return func(text string) bool {
		line, _, _ := strings.Cut(text, "\n")
		return slices.ContainsFunc(tokens, func(token string) bool { return strings.HasSuffix(line, token) })
	}
}

// inClause applies a matcher to each part of a combined reason, such as "step a: x; step b: y".
func inClause(matches matcher) matcher {
	hasLabel := matchPrefix("step ", "task ")
	return func(reason string) bool {
		for clause := range strings.SplitSeq(reason, "; ") {
			for hasLabel(clause) {
				_, clause, _ = strings.Cut(clause, ": ")
			}
			if matches(clause) {
				return true
			}
		}
		return false
	}
}

// matchStepWarning matches a warning at the start of a clause, or after a step's name. That name can contain
// any separator, and a missed warning would hide incomplete work, so any colon may end it.
func matchStepWarning(token string) matcher {
	return func(reason string) bool {
		clauses := "; " + reason
		_, afterLabel, _ := strings.Cut(clauses, "; step ")
		return strings.Contains(clauses, "; "+token) || strings.Contains(afterLabel, ": "+token)
	}
}

// isBusy matches a host's own reason, and the leader's quotation of it.
func isBusy(reason string) bool {
	return inClause(matchPrefix(ReasonBusy))(strings.TrimPrefix(reason, ReasonNotTaken))
}

func isUnmatched(clause string) bool {
	return strings.HasPrefix(clause, "--only ") && strings.HasSuffix(clause, ReasonUnmatched)
}

const (
	reasonPrecondition = ReasonSkipped + "unsatisfied preconditions: "

	// reasonPlatformPrecondition is followed by the platform that a skipped step requires, and "]".
	reasonPlatformPrecondition = reasonPrecondition + `"StringEquals": [platformType, `
)

// isPlatformSkip matches the reason of a step that requires another operating system, either in its
// precondition or because of its action.
func isPlatformSkip(clause string) bool {
	return strings.HasPrefix(clause, reasonPlatformPrecondition) || isUnsupportedSkip(clause)
}

func isUnsupportedSkip(clause string) bool {
	return strings.HasPrefix(clause, ReasonSkipped) && strings.Contains(clause, " is not supported on ")
}

// isWholeSkip matches the reason of a document in which no step ran. With only one step, that is the
// step's own reason. ReasonSkipped alone is not enough, because it also precedes the names of the steps
// that were skipped while others ran.
func isWholeSkip(reason string) bool {
	onlyClause := !strings.Contains(reason, "; ")
	return matchPrefix(ReasonNoStepRan, reasonPrecondition)(reason) || (onlyClause && isUnsupportedSkip(reason))
}

func isPartialSkip(reason string) bool {
	return !isWholeSkip(reason) && slices.ContainsFunc(strings.Split(reason, "; "), isUnsupportedSkip)
}
