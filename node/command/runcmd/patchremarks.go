package runcmd

import (
	"slices"
	"strings"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/spec/definition"
)

// settleDeferredReboots returns outcomes without the remarks that ask for a reboot that a later patch
// step has made, and reports whether there were any. AWS-RunPatchBaselineWithHooks installs and reboots
// in separate steps, and the first one's remark would make the host count as not fully patched.
func settleDeferredReboots(steps []document.Step, outcomes []Outcome) (_ []Outcome, settled bool) {
	outcomes = slices.Clone(outcomes)
	rebootedLater := false
	for i, o := range slices.Backward(outcomes) {
		if !strings.HasPrefix(steps[i].Action, definition.PatchAction) { // later versions have a suffix
			continue
		}

		remark := fleet.ParsePatchRemark(o.Reason)
		if rebootedLater && remark.AwaitsReboot() {
			remark.Left = ""
			outcomes[i].Reason = remark.String()
			settled = true
		}
		rebootedLater = rebootedLater || remark.Rebooted
	}
	return outcomes, settled
}
