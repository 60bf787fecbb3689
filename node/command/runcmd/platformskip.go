package runcmd

// As in SSM, a step for another operating system is skipped, and counts as a success. So that this
// is not mistaken for work done, the reason of the whole document repeats why the step was skipped.
// It then has the code fleet.OtherPlatform, and also fleet.StepOmitted unless a precondition excludes the step.

import (
	"fmt"
	"slices"
	"strings"

	"fleet/node/document"
	"fleet/node/fleet"
)

// skippedOn returns the outcome of a step that needs a feature of another operating system.
func skippedOn(platform, feature string) Outcome {
	return Skip("%s is not supported on %s", feature, platform).with(fleet.NoStepRan, fleet.OtherPlatform)
}

// skippedByPrecondition returns the outcome of a step whose precondition has these problems.
func skippedByPrecondition(p document.Precondition, platform string, problems []string) Outcome {
	o := Skip("unsatisfied preconditions: %s", strings.Join(problems, ", ")).with(fleet.NoStepRan)
	if p.ExcludesPlatform(platform) {
		return o.with(fleet.OtherPlatform)
	}
	return o
}

// skippedAsUnsupported returns the outcome of a step that no precondition excludes, but that needs a
// feature of another operating system.
func skippedAsUnsupported(feature, platform string) Outcome {
	o := skippedOn(platform, feature)
	o.Unsupported = o.Reason
	return o
}

// firstUnsupported returns Outcome.Unsupported for a whole document.
func firstUnsupported(steps []document.Step, outcomes []Outcome) string {
	for i, o := range outcomes {
		if o.Unsupported != "" {
			return fmt.Sprintf("step %s: %s", steps[i].Name, o.Unsupported)
		}
	}
	return ""
}

// omissionCodes returns the codes of a successful document that has an unsupported step.
func omissionCodes(whole Outcome, outcomes []Outcome) []fleet.ReasonCode {
	needsOtherPlatform := func(o Outcome) bool { return o.Unsupported != "" && o.has(fleet.OtherPlatform) }
	if slices.ContainsFunc(outcomes, needsOtherPlatform) && !whole.has(fleet.NoStepRan) {
		return []fleet.ReasonCode{fleet.StepOmitted, fleet.StepUnsupported, fleet.OtherPlatform}
	}
	return []fleet.ReasonCode{fleet.StepOmitted}
}

// skippedForPlatform reports whether a step did nothing because of the host's operating system.
func (o Outcome) skippedForPlatform() bool {
	return (o.Skipped || o.nestedSkip) && o.has(fleet.OtherPlatform)
}

// didWork reports whether a step ran, and was more than a nested document for another system.
func (o Outcome) didWork() bool { return !o.Skipped && !o.skippedForPlatform() }

// overallSkip returns the outcome of a document in which no step did any work.
func overallSkip(outcomes []Outcome) Outcome {
	whole := Outcome{State: fleet.Success, Skipped: true, Reason: fleet.ReasonNoStepRan}
	if len(outcomes) == 1 {
		whole.Reason = outcomes[0].Reason
		return whole.with(outcomes[0].ReasonCodes...)
	}

	if i := slices.IndexFunc(outcomes, Outcome.skippedForPlatform); i >= 0 {
		whole.Reason += "; " + outcomes[i].Reason
		return whole.with(fleet.NoStepRan, fleet.OtherPlatform)
	}
	whole.Reason += describeUnsupportedStep(outcomes)
	return whole.with(fleet.NoStepRan)
}

// describeUnsupportedStep returns a suffix for the reason of a document, or "". It
// ignores steps that a precondition excludes, because a document with steps for each system is complete.
func describeUnsupportedStep(outcomes []Outcome) string {
	for _, o := range outcomes {
		if o.Skipped && o.Unsupported != "" {
			return "; " + o.Reason
		}
	}
	return ""
}
