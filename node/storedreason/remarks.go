package storedreason

// This file parses the reason of a successful patch installation. Each part is optional, but their order
// is fixed:
//
//	canary; rebooted; nothing matches vim,curl; not fully patched: needs a reboot

import "strings"

// PatchRemark has the parts of such a reason; see fleet.PatchRemark.
type PatchRemark struct {
	Canary, Rebooted bool
	Unmatched        []string
	Left             string
}

const notFullyPatched = "not fully patched: "

// ParsePatchRemark ignores text that the reason only quotes.
func ParsePatchRemark(reason string) (r PatchRemark) {
	isOwnText := matchStepWarning(notFullyPatched)(reason)
	reason, left, _ := strings.Cut(reason, notFullyPatched)
	if isOwnText {
		r.Left = left
	}

	reason, r.Canary = strings.CutPrefix(reason+"; ", "canary; ")
	reason, r.Rebooted = strings.CutPrefix(reason, "rebooted; ")
	if rest, ok := strings.CutPrefix(reason, "nothing matches "); ok {
		list, _, _ := strings.Cut(rest, "; ")
		r.Unmatched = strings.Split(list, ",")
	}
	return r
}
