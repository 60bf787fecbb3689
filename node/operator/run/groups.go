package run

// This file summarizes a command that ran on many hosts. An "answer" is one host's result: its
// status, exit code and output. Hosts with the same answer or the same failure are shown together,
// and each failure comes with a remedy, which is advice on what to do next.

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/spec/nodeset"
)

// Group is the hosts that gave the same answer.
type Group struct {
	Example fleet.InvocationEvent
	Hosts   []string
}

// Groups groups the final answers except those in skip, the largest group first. Truncated outputs
// are compared by their digests.
func (a *Answers) Groups(skip map[fleet.NodeID]bool) []Group {
	labels := a.Labels()
	byAnswer := map[string]Group{}
	for id, answer := range a.Final {
		if skip[id] {
			continue
		}

		key := answerKey(answer)
		group := byAnswer[key]
		group.Example = answer
		group.Hosts = append(group.Hosts, labels[id])
		byAnswer[key] = group
	}

	for _, g := range byAnswer {
		slices.SortFunc(g.Hosts, nodeset.Compare)
	}
	return slices.SortedFunc(maps.Values(byAnswer), largestFirst)
}

func largestFirst(x, y Group) int {
	return cmp.Or(cmp.Compare(len(y.Hosts), len(x.Hosts)), nodeset.Compare(x.Hosts[0], y.Hosts[0]))
}

// answerKey returns a map key that is the same for equal answers. Zero bytes separate its fields.
func answerKey(i fleet.InvocationEvent) string {
	return fmt.Sprintf("%s\x00%d\x00%s\x00%q\x00%q",
		i.StatusDetails, i.ResponseCode, i.OutputError, streamKey(i.Stdout), streamKey(i.Stderr))
}

func streamKey(o fleet.OutputText) string {
	return fmt.Sprintf("%d\x00%s\x00%s\x00%s", o.Total, o.Digest, o.Text, o.Bytes)
}

// Outcome returns the state of an invocation, with the exit code if it has a meaning.
func Outcome(i fleet.InvocationEvent) string {
	const noExitCode = -1 // other negative codes are real ones from Windows
	if i.StatusDetails == "Failed" && i.ResponseCode != 0 && i.ResponseCode != noExitCode {
		return fmt.Sprintf("Failed, exit code %d", i.ResponseCode)
	}
	return stateName(i)
}

// stateName returns the state of an invocation, or "offline" if its host was skipped for that reason.
func stateName(i fleet.InvocationEvent) string {
	if i.Code() == fleet.HostOffline {
		return "offline"
	}
	return i.StatusDetails
}

// A host's state does not always determine the advice. For example, DeliveryTimedOut covers both a
// host that never started the command and one that may have run it. These pseudo-states tell such
// cases apart. They only select a remedy, and are never shown.
const (
	lostContact    = "FellSilent"     // the host may have run the command, but its result is unknown
	removedDuring  = "Removed"        // the host was removed from the fleet during the command
	removedBefore  = "RemovedBefore"  // the host was removed earlier
	withoutExit    = "WithoutExit"    // the command failed without an exit code, or without output
	tooOld         = "TooOld"         // the host's release cannot run the command
	hostBusy       = "Waited"         // the command waited behind others on the host
	skippedOffline = "SkippedOffline" // the host was offline
	notAttempted   = "NotAttempted"   // the current leader did not try to deliver the command
)

// remedies holds the advice for each unsuccessful state. %s is replaced with the command ID,
// and NODE with the first host.
var remedies = map[string]string{
	"Failed":            "see the output above, or run: fleet command output %s NODE --stderr",
	"ExecutionTimedOut": "the command was killed at its timeout: raise --timeout or the document's timeout, or find out why it hangs",
	"DeliveryTimedOut":  "the host did not accept the command in time and will not start it: fleet node show NODE, then fleet command rerun %s --failed",
	hostBusy:            "see what is running there: fleet command ls --node NODE --status InProgress; to bypass the queue: fleet exec NODE -- COMMAND",
	lostContact:         "the command may have run, fully or partly: check the host (fleet node show NODE) before you retry: fleet command rerun %s --node NODE",
	removedDuring:       "the command may still be running: the host cancels it only once it detects its removal",
	removedBefore:       "the host is no longer in the fleet, so whether the command ran there is unknown",
	withoutExit:         "fix the cause, then run: fleet command rerun %s --failed",
	skippedOffline:      "to wait for the host: fleet command rerun %s --node NODE --deliver-within 1h",
	notAttempted:        "check fleet status; an earlier leader may have delivered the command. To retry: fleet command rerun %s --failed",
	"Undeliverable":     "the host rejected the command for the reason shown; nothing ran",
	tooOld:              "upgrade the host with fleet upgrade --file FILE, then run: fleet command rerun %s --node NODE",
	"Interrupted":       "the host stopped during the command, which is not retried automatically: check the host, then run: fleet command rerun %s --node NODE",
	"Cancelled":         "the command was cancelled; to run it again: fleet command rerun %s --failed",
	"Terminated":        "not started because too many other hosts failed; fix the cause, then run: fleet command rerun %s --failed",
	"InvalidPlatform":   "the document does not run on this platform",
}

// rerunStates are the keys of remedies that advise a rerun.
var rerunStates = []string{
	"DeliveryTimedOut", lostContact, withoutExit, skippedOffline, notAttempted, tooOld, "Interrupted", "Cancelled", "Terminated",
}

// notForAssociations follows that advice if the voters sent the command. A rerun of a rollout would
// apply a version that is not active, without a canary and without draining the host.
const notForAssociations = "; if an association sent it, use this instead: fleet state run NAME"

// Failure is the hosts that did not succeed for the same reason.
type Failure struct {
	Hosts                  []string
	State, Outcome, Reason string
	Remedy                 string // for the first of the hosts; may be empty
}

// Failures groups the hosts that did not succeed by state and reason.
func (a *Answers) Failures() []*Failure {
	labels := a.Labels()
	byLabel := func(x, y fleet.NodeID) int { return nodeset.Compare(labels[x], labels[y]) }

	type failureKey struct{ outcome, reason string }
	groups := map[failureKey]*Failure{}
	for _, id := range slices.SortedFunc(maps.Keys(labels), byLabel) {
		i := a.Final[id]
		if i.Status == "Success" {
			continue
		}

		outcome, reason := Outcome(i), i.Reason
		if code := fmt.Sprintf("exit code %d", i.ResponseCode); strings.HasSuffix(outcome, code) {
			reason = withoutCode(reason, code)
		}
		if i.Code() == fleet.HostOffline {
			reason = "the command did not run there"
			if absence, known := a.Offline[id]; known {
				outcome += " for " + operator.Duration(absence)
			}
		}

		key := failureKey{outcome, reason}
		if groups[key] == nil {
			groups[key] = &Failure{State: i.StatusDetails, Outcome: outcome, Reason: reason, Remedy: a.remedy(i)}
		}
		groups[key].Hosts = append(groups[key].Hosts, labels[id])
	}

	return slices.SortedFunc(maps.Values(groups), func(x, y *Failure) int {
		return cmp.Or(strings.Compare(x.State, y.State), strings.Compare(x.Outcome, y.Outcome), strings.Compare(x.Reason, y.Reason))
	})
}

// remedy returns the advice for a host that did not succeed, with its placeholders filled in.
func (a *Answers) remedy(i fleet.InvocationEvent) string {
	state := remedyState(i)

	// A command that reboots has its own advice, because rerunning it would reboot the host again.
	advice := a.Reboot.remedy(state, i.ResponseCode)
	if advice == "" && exitedSilently(i) {
		return "" // the exit code is the answer, as it is from grep or test
	}
	advice = cmp.Or(advice, remedies[state])
	if fleet.IsDerivedID(string(a.Command)) && a.Reboot != ManagedReboot && slices.Contains(rerunStates, state) {
		advice += notForAssociations
	}
	placeholders := strings.NewReplacer("%s", string(a.Command), "NODE", a.Argument(i))
	return placeholders.Replace(advice)
}

// remedyState returns an answer's key in remedies: a pseudo-state if one applies, or else its state.
func remedyState(i fleet.InvocationEvent) string {
	switch i.Code() {
	case fleet.HostOffline:
		return skippedOffline
	case fleet.HostNotAttempted:
		return notAttempted
	case fleet.HostSilent, fleet.HostForgot:
		return lostContact
	case fleet.HostRemoved:
		return removedDuring
	case fleet.HostRemovedBefore:
		return removedBefore
	case fleet.HostTooOld:
		return tooOld
	case fleet.HostBusy:
		return hostBusy
	}

	if i.StatusDetails == "Failed" && (i.ResponseCode < 0 || exitedSilently(i)) {
		return withoutExit
	}
	return i.StatusDetails
}

// exitedSilently reports whether a command chose an exit code other than 0, and wrote no output.
func exitedSilently(i fleet.InvocationEvent) bool {
	return i.StatusDetails == "Failed" && i.ResponseCode > 0 && !i.OutputHidden && i.Stdout.Total+i.Stderr.Total == 0
}

// Remarks groups the hosts that succeeded with a remark by that remark. Skipped steps count as
// a remark only if the host's operating system or a check is the cause.
func (a *Answers) Remarks() map[string][]string {
	groups := map[string][]string{}
	for id, label := range a.Labels() {
		i := a.Final[id]
		routineSkip := i.Has(fleet.StepsSkipped) && !i.Has(fleet.OtherPlatform) && !i.Has(fleet.StepOmitted)
		if i.Status == "Success" && i.Reason != "" && !routineSkip {
			groups[i.Reason] = append(groups[i.Reason], label)
		}
	}
	return groups
}

// withoutCode removes the exit code from reason, because the outcome already shows it.
func withoutCode(reason, code string) string {
	if reason == code {
		return ""
	}
	return strings.TrimPrefix(reason, code+"; ")
}
