package storedreason

// This file finds the codes of reasons. A reason can quote a script's output or a user's input, so a
// token counts only where fleet writes it: at the start or the end of a reason, or of one of its clauses.
//
// Voters use these matchers to replay the logs of feature levels 1 to 7, so changing one corrupts state.

import (
	"slices"
	"strings"
)

// Texts that several matchers or PlainReason need.
const (
	notDelivered   = "the host was not reached, or did not answer, before the time to deliver was over"
	notTaken       = "the host did not take the command before the time to deliver was over; its last answer: "
	notReported    = "the host took the command, but no result came before the command expired"
	silentReleased = "its turn came, and the host said nothing before its time was over: it may have run"
	silentBegun    = "the host began the command and fell silent: no result came before its time was over"
	outputCut      = "a process that it left running still had its output open: what that prints is lost"

	skipped           = "skipped: "
	unmetPrecondition = skipped + "unsatisfied preconditions: "

	// unmetPlatform is followed by the platform that a skipped step requires, and "]".
	unmetPlatform = unmetPrecondition + `"StringEquals": [platformType, `
)

// reasonForms has a matcher for each fleet.ReasonCode that a release up to 0.5.0 can express.
var reasonForms = map[string]matcher{
	// The results of commands.
	"HostOffline":      matchExact("the host was offline when the task started"),
	"HostNotReached":   matchExact(notDelivered),
	"HostNotAttempted": matchExact("delivery was not attempted in time by the current leader: fleet was busy or had no leader"),
	"HostDeclined":     matchPrefix(notTaken),
	"HostSilent":       matchExact(notReported, silentReleased, silentBegun),
	"HostRemoved": matchExact(
		"the host was removed from the fleet before its result came",
		"the host was replaced by another before its result came"),
	"HostRemovedBefore": matchExact(
		"the host was removed from the fleet before it was known to have begun the command",
		"the host was replaced by another before it was known to have begun the command",
		"the host left the fleet before it was known to have begun the command"),
	"HostBusy":        isBusy,
	"HostForgot":      matchFirstLineSuffix(", so it may have run here already"),
	"HostTooOld":      isTooOld,
	"StepsSkipped":    matchPrefix(skipped),
	"OtherPlatform":   inClause(isPlatformSkip),
	"NoStepRan":       isWholeSkip,
	"StepUnsupported": isPartialSkip,
	"OutputCut":       matchStepWarning(outputCut),

	// What a patch installation has left to do.
	"RebootPending":      matchPrefix("needs a reboot"),
	"SnapshotIncomplete": matchPrefix("incomplete snapshot: "),

	// Runs, and their steps.
	"OutputLost":       matchPrefix("no reachable host has its output"),
	"RunFrozen":        matchPrefix("change freeze "),
	"NoCanary":         matchPrefix("every host that could be a canary is offline"),
	"PatchesUnmatched": inClause(isUnmatched),
	"ResultForged":     matchAnywhere("a success in the log is not signed by its host: a voter may be compromised"),
	"ResultDoubtful":   matchAnywhere("an older agent reported success without current package lists; see fleet patch status"),

	// Why a host's inventory is unknown.
	"HostDrained":     IsDrained,
	"PatchRunMissed":  matchPrefix("not reached by patch run "),
	"SnapshotChanged": matchPrefix("scanned with snapshot "),
	"AgentLacksTable": matchFirstLineSuffix(": upgrade it"),
}

// HasCode reports whether the text of a reason implies a fleet.ReasonCode.
func HasCode(reason, code string) bool {
	matches := reasonForms[code]
	return matches != nil && matches(reason)
}

// MentionsCutOutput reports whether the text of a reason says that output is missing.
func MentionsCutOutput(reason string) bool { return HasCode(reason, "OutputCut") }

// isBusy matches a host's own reason, and the leader's quotation of it.
func isBusy(reason string) bool {
	return inClause(matchPrefix("the host is busy with other commands"))(strings.TrimPrefix(reason, notTaken))
}

func isTooOld(reason string) bool {
	const unsupported, unsupportedIn020 = "not supported by this version of fleet", "interpolationType: it must be ENV_VAR or text"
	return inClause(matchFirstLineSuffix(unsupported, unsupportedIn020))(reason) || rejectsMarker(reason)
}

// markers are the reserved parameters that a host rejected if it was too old for a command.
var markers = []string{
	"FleetNeedsUpgrade", "FleetCheckNeedsUpgrade", "FleetTunnelsNeedUpgrade", "FleetPackageCheckNeedsUpgrade",
	"FleetDryRunNeedsUpgrade", "FleetHooksNeedUpgrade", needsMarker,
}

const needsMarker = "FleetNeedsNewerAgent"

func rejectsMarker(reason string) bool {
	return slices.ContainsFunc(markers, func(marker string) bool { return strings.Contains(reason, unknownParameter(marker)) })
}

func unknownParameter(name string) string { return `the document has no parameter "` + name + `"` }

func isUnmatched(clause string) bool {
	return strings.HasPrefix(clause, "--only ") && strings.HasSuffix(clause, " matches nothing on any host")
}

// isPlatformSkip matches the reason of a step that requires another operating system, either in its
// precondition or because of its action.
func isPlatformSkip(clause string) bool {
	return strings.HasPrefix(clause, unmetPlatform) || isUnsupportedSkip(clause)
}

func isUnsupportedSkip(clause string) bool {
	return strings.HasPrefix(clause, skipped) && strings.Contains(clause, " is not supported on ")
}

// isWholeSkip matches the reason of a document in which no step ran. With only one step, that is the
// step's own reason. "skipped: " alone is not enough, because it also precedes the names of the steps
// that were skipped while others ran.
func isWholeSkip(reason string) bool {
	onlyClause := !strings.Contains(reason, "; ")
	return matchPrefix("no step was run here", unmetPrecondition)(reason) || (onlyClause && isUnsupportedSkip(reason))
}

// isPartialSkip also finds the step of a nested document, whose reason follows the name of the outer step.
func isPartialSkip(reason string) bool {
	return !isWholeSkip(reason) && inClause(isUnsupportedSkip)(reason)
}
