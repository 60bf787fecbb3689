package runcmd

// As in SSM, a step for another operating system is skipped, and counts as a success. So that this
// is not mistaken for work done, the reason of the whole document repeats why the step was skipped.
// Clients find that clause with fleet.OtherPlatform.

import (
	"fmt"

	"fleet/node/document"
	"fleet/node/fleet"
)

// skippedAsUnsupported returns the outcome of a step that no precondition excludes, but that needs a
// feature of another operating system.
func skippedAsUnsupported(feature, platform string) Outcome {
	o := skipped("skipped: %s is not supported on %s", feature, platform)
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

// skippedForPlatform reports whether a step did nothing because of the host's operating system.
func (o Outcome) skippedForPlatform() bool {
	return (o.Skipped || o.nestedSkip) && fleet.OtherPlatform.In(o.Reason)
}

// didWork reports whether a step ran, and was more than a nested document for another system.
func (o Outcome) didWork() bool { return !o.Skipped && !o.skippedForPlatform() }

// overallSkip returns the outcome of a document in which no step did any work.
func overallSkip(outcomes []Outcome) Outcome {
	if len(outcomes) == 1 {
		return skipped("%s", outcomes[0].Reason)
	}
	for _, o := range outcomes {
		if o.skippedForPlatform() {
			return skipped("%s; %s", fleet.ReasonNoStepRan, o.Reason)
		}
	}
	return skipped(fleet.ReasonNoStepRan)
}

// describeUnsupportedStep returns a suffix for the reason of a document that ran in part, or "". It
// ignores steps that a precondition excludes, because a document with steps for each system is complete.
func describeUnsupportedStep(outcomes []Outcome) string {
	for _, o := range outcomes {
		if o.Skipped && o.Unsupported != "" {
			return "; " + o.Reason
		}
	}
	return ""
}
