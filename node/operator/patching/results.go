package patching

import (
	"fmt"
	"slices"

	"fleet/node/spec/patchspec"
)

// Actions that Steps adds to those of a host's transaction.
const (
	Reboot = "reboot"
	Repair = "repair"
	Skip   = "skip"
)

// Steps returns a host's whole transaction, its reboots, and the missing patches that it
// leaves out.
func Steps(r *patchspec.Report) []patchspec.Step {
	if r.Plan == nil {
		return nil
	}

	steps := slices.Clone(r.Plan.Steps)
	for _, why := range r.Plan.Reboot {
		steps = append(steps, patchspec.Step{Action: Reboot, Reason: why})
	}

	// A patch has a Reason if something keeps it from being installed. Those that the user's own
	// list leaves out (Unlisted) are not shown as skipped.
	for _, one := range r.Of(patchspec.Missing, patchspec.Failed) {
		hasObstacle := one.Reason != "" && one.Reason != patchspec.Unlisted
		if slices.Contains(r.Plan.Repair, one.Name) {
			steps = append(steps, patchspec.Step{Action: Repair, Name: one.Name, From: one.Version, Reason: one.Reason})
		} else if hasObstacle && !isPlanned(r, one) {
			steps = append(steps, patchspec.Step{Action: Skip, Name: one.Name, From: one.Version, To: one.Offered, Reason: one.Reason})
		}
	}
	return steps
}

// isPlanned reports whether a host's plan installs a patch.
func isPlanned(r *patchspec.Report, one patchspec.Patch) bool {
	if r == nil || r.Plan == nil {
		return false
	}
	return slices.ContainsFunc(r.Plan.Steps, func(s patchspec.Step) bool { return s.Name == one.Name && s.To == one.Offered })
}

// Wanted returns the patches that an installation would install.
func (set *Set) Wanted() []*Missing {
	hasObstacle := func(m *Missing) bool { return m.Reason != "" }
	wanted := slices.DeleteFunc(set.Patches(patchspec.Missing), hasObstacle)

	// Include a partly installed package if the plan upgrades it to a newer version.
	hosts := set.Sorted()
	for _, m := range set.Patches(patchspec.Failed) {
		// The hosts of m share the patch's state and reason, so the first one's plan stands for all.
		firstHostPlansIt := func(h *Host) bool { return h.Name == m.Hosts[0] && isPlanned(h.Report, m.Patch) }
		if slices.ContainsFunc(hosts, firstHostPlansIt) {
			wanted = append(wanted, m)
		}
	}
	return wanted
}

// Outstanding returns the patches that are shown in the patch status.
func (set *Set) Outstanding() []*Missing {
	return set.Patches(patchspec.Failed, patchspec.Missing, patchspec.InstalledRejects)
}

// Listed returns every patch that the reports name, also those that are not approved.
func (set *Set) Listed() []*Missing {
	return set.Patches(patchspec.Failed, patchspec.Missing, patchspec.InstalledRejects, patchspec.PendingReboot, patchspec.InstalledOther, patchspec.NotApplicable)
}

// CountCritical counts the critical patches that make a host non-compliant.
func CountCritical(r *patchspec.Report) int {
	return len(slices.DeleteFunc(Offending(r), func(p patchspec.Patch) bool { return !p.Critical() }))
}

// Remarks returns the host's Findings and Advice.
func (h *Host) Remarks() []string { return append(h.Findings(), h.Advice()...) }

// Findings describes the host's condition, apart from its patches.
func (h *Host) Findings() []string {
	var all remarks
	all.add("unknown: %s", h.Doubt())
	if r := h.Report; r != nil {
		if r.Error != r.Doubt() { // do not repeat the reason why the host is unknown
			all.add("%s", r.Error)
		}
		all.add("needs a restart: %s runs replaced code", r.Restart...)
		all.add("drained: %s", r.Drained)
		all.add("does not run any more: %s", r.Stopped...)
		all.add("needs a reboot: %s", r.Reboot...)
		all.add("to be merged: %s", r.Merge...)
		all.add("note: %s", r.Notes...)
	}
	return all
}

// Advice returns caveats about the host's result.
func (h *Host) Advice() []string {
	var all remarks
	all.add("warning: %s", h.Warnings...)
	if r := h.Report; r != nil {
		if r.Legacy() {
			all.add("%s", LegacyResult)
		}
		all.add("%s", Withheld(r.Security))
		all.add("--only %s matches nothing here", r.Unmatched...)
	}
	return all
}

type remarks []string

// add appends one line for each text that is not empty.
func (r *remarks) add(format string, texts ...string) {
	for _, text := range texts {
		if text != "" {
			*r = append(*r, fmt.Sprintf(format, text))
		}
	}
}
