package patch

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/patchspec"
)

// This file writes the host's history of package changes. A run (one installation) saves the list of
// installed packages before it starts, and the history is derived from how that list has changed.
// An upgrade of curl from 1 to 2 appears as two differences: "curl 1" is gone, and "curl 2" is added.

// digest identifies a set of installed package versions.
func digest(packages []patchspec.Package) string {
	return fleet.Sum([]byte(strings.Join(patchspec.PackageLines(packages), "\n"))).String()
}

// record stores what a run changed, by comparing the package database with its state
// before. Changes outside the plan were made by something else during the run; they are
// recorded as such.
func (w *worker) record(ctx context.Context, open *Run) {
	if open.Before == nil {
		return // the run has not begun to install, or is already recorded
	}
	packages, err := w.manager.Installed(ctx)
	if err != nil {
		w.note("cannot record the changes: %v", err)
		return
	}
	w.saved.markUnfinished(packages)

	after := patchspec.PackageLines(packages)
	gone := patchspec.TargetsWithout(open.Before, after)
	added := patchspec.TargetsWithout(after, open.Before)
	open.Before = nil           // so that the changes are recorded only once
	if w.windowsUpdate != nil { // the host uses Windows Update
		gone = nil // sources stop listing superseded updates, but that is not a removal
	}

	at := now()
	if open.Plan != nil {
		gone, added = w.recordPlannedSteps(open, packages, gone, added, at)
	}

	// The plan does not explain the remaining differences. A run of an older release has no plan.
	for _, s := range patchspec.StepsBetween(gone, added, w.versionComparator()) {
		if open.Plan != nil {
			s.Reason = "not in the plan"
			w.note("changed during the installation, but not in the plan: %s", s)
		}
		const done = true // the package database shows it
		w.recordStep(open, s, at, done)
	}
}

// recordPlannedSteps records the outcome of each step in the run's plan, given the packages that are
// now installed. It returns gone and added without the versions that those steps explain.
func (w *worker) recordPlannedSteps(
	open *Run, packages []patchspec.Package, gone, added []patchspec.Target, at time.Time,
) (otherGone, otherAdded []patchspec.Target) {
	for _, s := range open.Plan.Steps {
		t := s.Target()
		shouldHave := s.Action != patchspec.Remove
		done := patchspec.HasInstalled(packages, t) == shouldHave
		changed := slices.ContainsFunc(added, t.SameVersion) || slices.ContainsFunc(gone, t.SameVersion)
		if done && !changed {
			continue // the step was applied before this run, or is already recorded
		}

		if changed {
			old := patchspec.Target{Name: t.Name, Arch: t.Arch, Version: s.From}
			added = slices.DeleteFunc(added, t.SameVersion)
			gone = slices.DeleteFunc(gone, old.SameVersion)
		}
		w.recordStep(open, s, at, done)
	}
	return gone, added
}

// recordStep adds one step of a run to the host's history, as a failure unless done is set.
func (w *worker) recordStep(open *Run, s patchspec.Step, at time.Time, done bool) {
	c := patchspec.Change{
		At:      at,
		Command: open.Order.Command,
		Action:  s.Action,
		Name:    s.Name,
		From:    s.From,
		To:      s.To,
		Reason:  s.Reason,
		State:   patchspec.Installed,
	}

	// A requested patch has the IDs of the advisories that it fixes. A mere dependency has none.
	isThisStep := func(p patchspec.Patch) bool { return p.Target().SameVersion(s.Target()) }
	if i := slices.IndexFunc(open.Tried, isThisStep); i >= 0 {
		c.IDs = open.Tried[i].IDs
	}
	if !done {
		c.State = patchspec.Failed
		c.Reason = cmp.Or(w.saved.Unfinished[s.Target().Line()].Reason, open.Failures[s.Name], "not completed")
	}
	w.saved.Changes = append(w.saved.Changes, c)
}

// recordReboot notes in each change of a run that is ending whether a reboot followed it. A change
// without that note is incomplete and is not reported yet, so a reported change is never amended.
func (w *worker) recordReboot(open *Run) {
	// Restarts shows only that the run asked for a reboot. The boot time shows whether one happened.
	rebooted := open.Restarts && !w.tools.Booted().Before(open.Began)

	// The worker may be cleaning up an earlier command's run, whose reboot is not its own to report.
	ownRun := open.Order.Command == w.order.Command
	w.report.Rebooted = rebooted && ownRun

	for i := range w.saved.Changes {
		c := &w.saved.Changes[i]
		if !c.Incomplete() {
			continue
		}
		switch {
		case rebooted:
			c.Reboot = "rebooted"
		case len(w.report.Reboot) > 0: // the report still has reasons to reboot
			c.Reboot = "deferred"
		default:
			c.Reboot = "no"
		}
	}
}

// recordRepairs adds a change for each package that failed in an earlier command and has been
// completed since.
func (w *worker) recordRepairs() {
	seen := map[string]bool{}
	for _, c := range slices.Backward(w.saved.Changes) {
		if seen[c.Name] {
			continue // only the newest change of a package counts
		}
		seen[c.Name] = true

		failedEarlier := c.State == patchspec.Failed && c.Command != w.order.Command
		version := patchspec.Step{Name: c.Name, To: c.To}.Target()
		if !failedEarlier || !patchspec.HasInstalled(w.found.Packages, version) {
			continue
		}
		w.saved.Changes = append(w.saved.Changes, patchspec.Change{
			At:      now(),
			Command: w.order.Command,
			Action:  patchspec.Repair,
			Name:    c.Name,
			From:    c.From,
			To:      c.To,
			State:   patchspec.Installed,
			IDs:     c.IDs,
			Reason:  "it had failed in command " + c.Command,
			Reboot:  "no",
		})
	}
}
