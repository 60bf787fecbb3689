package run

import "fleet/node/fleet"

// OmittedSteps reports whether a host has succeeded without a step that was meant for it.
func (a *Answers) OmittedSteps() bool {
	for _, i := range a.Final {
		if i.Has(fleet.StepOmitted) {
			return true
		}
	}
	return false
}
