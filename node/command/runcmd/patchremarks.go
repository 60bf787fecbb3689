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

		remark := fleet.RemarkOf(o.Patch, o.Reason)
		if rebootedLater && remark.AwaitsReboot() {
			remark.Left, remark.LeftCode = "", ""
			outcomes[i].Reason, outcomes[i].Patch = remark.String(), &remark
			settled = true
		}
		rebootedLater = rebootedLater || remark.Rebooted
	}
	return outcomes, settled
}

// documentRemark combines the patch remarks of a successful document's steps, and is nil if there are none.
// Patterns are reported only for a single step, because another step may have matched them.
func documentRemark(outcomes []Outcome, rebooted bool) *fleet.PatchRemark {
	if len(outcomes) == 1 {
		return outcomes[0].Patch
	}

	whole := fleet.PatchRemark{Rebooted: rebooted}
	found := rebooted
	for _, o := range outcomes {
		remark := fleet.RemarkOf(o.Patch, o.Reason)
		found = found || o.Patch != nil
		whole.Canary = whole.Canary || remark.Canary
		whole.Rebooted = whole.Rebooted || remark.Rebooted
		if whole.Left == "" {
			whole.Left, whole.LeftCode = remark.Left, remark.LeftCode
		}
	}
	if !found {
		return nil
	}
	return &whole
}
