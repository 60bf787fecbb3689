package compat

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
func ParsePatchRemark(reason string) PatchRemark {
	r := ParseLevel6PatchRemark(reason)
	if !matchStepWarning(notFullyPatched)(reason) {
		r.Left = ""
	}
	return r
}

// ParseLevel6PatchRemark is ParsePatchRemark for replicated code at feature level 6, which finds Left
// anywhere in the text.
func ParseLevel6PatchRemark(reason string) (r PatchRemark) {
	reason, r.Left, _ = strings.Cut(reason, notFullyPatched)
	reason, r.Canary = strings.CutPrefix(reason+"; ", "canary; ")
	reason, r.Rebooted = strings.CutPrefix(reason, "rebooted; ")
	if rest, ok := strings.CutPrefix(reason, "nothing matches "); ok {
		list, _, _ := strings.Cut(rest, "; ")
		r.Unmatched = strings.Split(list, ",")
	}
	return r
}
