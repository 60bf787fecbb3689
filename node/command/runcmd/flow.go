package runcmd

import (
	"fmt"
	"slices"
	"strings"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/storedreason"
)

// This file decides how a document proceeds, without any I/O. For each step, outcomeWithoutRunning
// decides whether it runs, and applyExitRules interprets its result. documentOutcome then combines
// the steps' outcomes into one.

// noExitCode is the Code of an Outcome for which no process has exited.
const noExitCode = -1

// Exit codes with which a script controls the document's flow, as in SSM.
const (
	exitSuccess       = 168 // the step succeeded, nothing after it runs
	exitFailure       = 169 // the step failed, nothing after it runs
	exitReboot        = 194 // on Unix: reboot the host, then run the step again
	exitRebootWindows = 3010
)

// Outcome is how a step ended.
type Outcome struct {
	// State is Success, Failed, ExecutionTimedOut, Cancelled or Interrupted.
	State   fleet.InvocationState
	Skipped bool   // the step did not run; State is Success
	Code    int32  // exit code; -1 when nothing ran
	Reason  string // human-readable; may be empty

	// ReasonCodes and Patch state for programs what Reason says; see reasoncodes.go.
	ReasonCodes []fleet.ReasonCode
	Patch       *fleet.PatchRemark // of a successful patch installation

	// Unsupported is set if a step that was meant for this host was skipped, because it cannot run on
	// the host's operating system, or in a check. It holds the reason. A document has that of its first such step.
	Unsupported string

	Remark string // of a whole document: the first Task.Remark of its steps

	LastStep string // if the steps after this one share its outcome, the last of them
	exits    bool   // no step after it is run, except a final one
	restart  bool   // reboot the host, then run the step again

	windowsScript bool // Code is that of a script on Windows, where 194 is an ordinary failure
	nestedSkip    bool // the step ran another document, all of whose steps were skipped
}

// AsksForReboot reports whether a script exited with the code that requests a reboot.
func (o Outcome) AsksForReboot() bool {
	if o.State != fleet.Success && o.State != fleet.Failed {
		return false // the script did not exit by itself
	}
	unixRequest := o.Code == exitReboot && !o.windowsScript
	return unixRequest || o.Code == exitRebootWindows
}

// EndsDocument reports whether the exit code is one with which a script decides the step's state.
func (o Outcome) EndsDocument() bool { return o.Code == exitSuccess || o.Code == exitFailure }

func failed(format string, args ...any) Outcome {
	return Outcome{State: fleet.Failed, Code: noExitCode, Reason: fmt.Sprintf(format, args...)}
}

// Skip returns the outcome of a step that has not run.
func Skip(format string, args ...any) Outcome {
	o := Outcome{State: fleet.Success, Skipped: true, Reason: fleet.ReasonSkipped + fmt.Sprintf(format, args...)}
	return o.with(fleet.StepsSkipped)
}

// pluginStatus is the availability of a step's plugin on this host.
type pluginStatus uint8

const (
	pluginUnknown     pluginStatus = iota // no such plugin in this release
	pluginUnsupported                     // only available on other platforms
	pluginAvailable
)

// outcomeWithoutRunning returns nil if the next step should run, given the past outcomes, or else its outcome
// without running. The checks are in the same order as in SSM Agent for schema 2.2.
func outcomeWithoutRunning(steps []document.Step, past []Outcome, plugin pluginStatus, platform string) *Outcome {
	i := len(past)
	s := &steps[i]

	// A "finally" step runs even after another step has ended the document, but only in last place.
	final := s.Finally && i == len(steps)-1
	for j, o := range past {
		// Check onFailure here too, because o.exits is not set for a step that failed without running.
		exitsOnFailure := o.State == fleet.Failed && steps[j].OnFailure == document.FailureExit
		exits := o.exits || exitsOnFailure
		if exits && !final {
			return new(Skip("step %s ended the document", steps[j].Name))
		}
	}

	// Old steps are from schemas before 2.2. They fail where a newer step would be skipped.
	met, problems := s.Precondition.Met(platform)
	switch {
	case met && plugin == pluginUnknown:
		return new(failed("%s is "+fleet.ReasonUnsupported, s.Action).with(fleet.HostTooOld))
	case s.Old && s.Precondition != nil:
		return new(failed("a precondition needs schemaVersion 2.2"))
	case s.Old && plugin != pluginAvailable:
		return new(failed("%s is not supported on %s", s.Action, platform))
	case met && plugin != pluginAvailable:
		return new(skippedAsUnsupported(s.Action, platform))
	case plugin != pluginAvailable: // its precondition excludes it anyway
		return new(skippedOn(platform, s.Action))
	case !met:
		return new(skippedByPrecondition(s.Precondition, platform, problems))
	case len(problems) > 0:
		return new(failed("unrecognized precondition(s): %s", strings.Join(problems, ", ")))
	}
	return nil
}

// applyExitRules applies special exit codes, onFailure and onSuccess to the outcome of a step that ran.
// Unlike in SSM Agent, a timeout triggers onFailure, because an author who wrote "exit" would
// not want the next step to run.
func applyExitRules(s *document.Step, o Outcome) Outcome {
	if o.State == fleet.Failed && o.Code == 0 {
		o.Code = 1 // a failure must not report the exit code of a success
	}
	addReason := func(text string) {
		if o.Reason != "" {
			text = o.Reason + "; " + text
		}
		o.Reason = text
	}

	exited := o.State == fleet.Success || o.State == fleet.Failed
	unsuccessful := o.State == fleet.Failed || o.State == fleet.ExecutionTimedOut
	switch {
	case exited && o.Code == exitSuccess:
		o.State = fleet.Success
		o.Reason = "exit code 168: the step succeeded, no further step is run"
	case exited && o.Code == exitFailure:
		o.State = fleet.Failed
		o.Reason = "exit code 169: the step failed, no further step is run"
	case o.AsksForReboot():
		// Only SSM's plugins treat this as a reboot request. An ad hoc command may return the code by
		// coincidence.
		o.restart = s.Action != ActionScript
		o.State = fleet.Failed
		o.Reason = fmt.Sprintf(
			"exit code %d requests a reboot, but the host was not rebooted: reboot it and run the command again", o.Code)
	case o.State == fleet.Failed && s.OnFailure == document.FailureSuccess:
		o.State = fleet.Success
		o.Code = exitSuccess
		addReason("onFailure: the step counts as a success, no further step is run")
	case unsuccessful && s.OnFailure != document.FailureContinue:
		addReason("onFailure: no further step is run")
	case o.State == fleet.Success && !o.Skipped && s.OnSuccess == document.SuccessExit:
		addReason("onSuccess: no further step is run")
	default:
		return o // the document continues
	}

	// Every other case ends the document.
	o.exits = true
	return o
}

// precedence orders the step states that determine a document's state, highest first. It
// follows SSM, with Interrupted added.
var precedence = []fleet.InvocationState{fleet.Interrupted, fleet.Failed, fleet.ExecutionTimedOut, fleet.Cancelled}

// documentOutcome returns the outcome of the whole document: that of the first step with the
// highest-precedence state, or else success with the last executed step's exit code and any
// remarks. The reason lists other failed and skipped steps.
func documentOutcome(steps []document.Step, outcomes []Outcome) Outcome {
	whole := overallOutcome(steps, outcomes)
	whole.Unsupported = firstUnsupported(steps, outcomes)
	if whole.Unsupported != "" && whole.State == fleet.Success {
		whole = whole.with(omissionCodes(whole, outcomes)...)
	}
	return noteOutputCut(whole, outcomes)
}

func overallOutcome(steps []document.Step, outcomes []Outcome) Outcome {
	for _, state := range precedence {
		for i, o := range outcomes {
			if o.State == state {
				return overallFailure(steps, outcomes, i)
			}
		}
	}
	return overallSuccess(steps, outcomes)
}

// overallFailure returns the outcome of a document whose state is that of step i. With several
// steps, its reason reads like "step build: exit code 2; failed too: test".
func overallFailure(steps []document.Step, outcomes []Outcome, i int) Outcome {
	o := outcomes[i]
	last := slices.IndexFunc(steps, func(s document.Step) bool { return s.Name == o.LastStep })

	switch {
	case last > i:
		// The steps up to last share this outcome, so they are not listed as further failures.
		otherSteps := slices.Concat(steps[:i+1], steps[last+1:])
		otherOutcomes := slices.Concat(outcomes[:i+1], outcomes[last+1:])
		others := describeOtherSteps(otherSteps, otherOutcomes, i)
		o.Reason = fmt.Sprintf("steps %s to %s: %s", steps[i].Name, o.LastStep, o.Reason) + others
		o.LastStep = ""
	case len(steps) > 1:
		o.Reason = fmt.Sprintf("step %s: %s", steps[i].Name, o.Reason) + describeOtherSteps(steps, outcomes, i)
	}
	return o
}

// overallSuccess returns the outcome of a document whose steps all succeeded or were skipped.
func overallSuccess(steps []document.Step, outcomes []Outcome) Outcome {
	if !slices.ContainsFunc(outcomes, Outcome.didWork) {
		return overallSkip(outcomes)
	}

	var lastCode int32
	remarks := "" // each starts with "; "
	outcomes, rebooted := settleDeferredReboots(steps, outcomes)
	if rebooted {
		remarks = "; " + fleet.PatchRemark{Rebooted: true}.String() // fleet.ParsePatchRemark finds it only at the start
	}
	for i, o := range outcomes {
		if o.Skipped {
			continue
		}
		lastCode = o.Code
		if o.Reason == "" {
			continue
		}

		if len(steps) > 1 {
			o.Reason = fmt.Sprintf("step %s: %s", steps[i].Name, o.Reason)
		}
		remarks += "; " + o.Reason
	}

	const noFailedStep = -1
	skips := describeUnsupportedStep(outcomes) + describeOtherSteps(steps, outcomes, noFailedStep)
	whole := Outcome{State: fleet.Success, Code: lastCode, Reason: strings.TrimPrefix(remarks+skips, "; ")}
	whole.Patch = documentRemark(outcomes, rebooted)
	if remarks == "" && skips != "" {
		whole = whole.with(fleet.StepsSkipped)
	}
	return whole.with(inheritedCodes(outcomes)...)
}

// noteOutputCut ensures that the result mentions truncated output in any step, even if another
// step determines the reason or the reason is too long.
func noteOutputCut(whole Outcome, outcomes []Outcome) Outcome {
	const note = "; " + fleet.ReasonOutputCut
	anyCut := slices.ContainsFunc(outcomes, func(o Outcome) bool { return o.has(fleet.OutputCut) })
	if !anyCut {
		return whole
	}

	signedPart := truncateText(whole.Reason, maxReason) // the rest does not fit in the result
	if !storedreason.MentionsCutOutput(signedPart) {
		whole.Reason = truncateText(whole.Reason, maxReason-len(note)) + note
	}
	return whole.with(fleet.OutputCut)
}

// describeOtherSteps names the steps that failed besides step i, and those that were skipped. The
// text is a suffix for a reason, such as "; failed too: test, deploy", or empty.
func describeOtherSteps(steps []document.Step, outcomes []Outcome, i int) (text string) {
	var bad, skipped []string
	for j, o := range outcomes {
		switch {
		case o.Skipped && steps[j].Action == document.ActionDefaults: // it is always skipped
		case o.Skipped:
			skipped = append(skipped, steps[j].Name)
		case j != i && o.State != fleet.Success:
			bad = append(bad, steps[j].Name)
		}
	}

	if len(bad) > 0 {
		text = "; failed too: " + strings.Join(bad, ", ")
	}
	if len(skipped) > 0 {
		text += "; " + fleet.ReasonSkipped + strings.Join(skipped, ", ")
	}
	return text
}
