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

func digest(packages []patchspec.Package) string {
	return fleet.Sum([]byte(strings.Join(patchspec.PackageLines(packages), "\n"))).String()
}

// record stores what a run changed, by comparing the package database with its state
// before. Changes outside the plan were made by something else during the run; they are
// recorded as such.
func (w *worker) record(ctx context.Context, open *Run) {
	if open.Before == nil {
		return
	}
	packages, err := w.m.Installed(ctx)
	if err != nil {
		w.note("cannot record the changes: %v", err)
		return
	}
	w.saved.markUnfinished(packages)

	after := patchspec.PackageLines(packages)
	gone := patchspec.TargetsWithout(open.Before, after)
	added := patchspec.TargetsWithout(after, open.Before)
	open.Before = nil // so that the changes are recorded only once
	if w.wu != nil {
		gone = nil // sources stop listing superseded updates, but that is not a removal
	}

	at := now()
	if open.Plan != nil {
		for _, s := range open.Plan.Steps {
			t := s.Target()
			shouldHave := s.Action != patchspec.Remove
			done := patchspec.HasInstalled(packages, t) == shouldHave
			changed := slices.ContainsFunc(added, t.SameVersion) || slices.ContainsFunc(gone, t.SameVersion)
			if changed {
				old := patchspec.Target{Name: t.Name, Arch: t.Arch, Version: s.From}
				added = slices.DeleteFunc(added, t.SameVersion)
				gone = slices.DeleteFunc(gone, old.SameVersion)
			} else if done {
				continue // the step was applied before this run, or is already recorded
			}
			w.recordStep(open, s, at, done)
		}
	}

	// The plan does not explain the remaining differences. A run of an older release has no plan.
	for _, s := range patchspec.StepsBetween(gone, added, w.versionComparator()) {
		if open.Plan != nil {
			s.Reason = "not in the plan"
			w.note("changed during the installation, but not in the plan: %s", s)
		}
		w.recordStep(open, s, at, true)
	}
}

// recordStep adds one step of a run to the host's history.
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
	if i := slices.IndexFunc(open.Tried, func(p patchspec.Patch) bool { return p.Target().SameVersion(s.Target()) }); i >= 0 {
		c.IDs = open.Tried[i].IDs
	}
	if !done {
		c.State = patchspec.Failed
		c.Reason = cmp.Or(w.saved.Unfinished[s.Target().Line()].Reason, open.Failures[s.Name], "not completed")
	}
	w.saved.Changes = append(w.saved.Changes, c)
}

// recordReboot completes the changes of a run that is ending. Until then they are not
// reported, so that each is reported in one form only.
func (w *worker) recordReboot(open *Run) {
	rebooted := open.Restarts && !w.tools.Booted().Before(open.Began)
	w.r.Rebooted = rebooted && open.Order.Command == w.o.Command

	for i := range w.saved.Changes {
		c := &w.saved.Changes[i]
		if !c.Incomplete() {
			continue
		}
		switch {
		case rebooted:
			c.Reboot = "rebooted"
		case len(w.r.Reboot) > 0:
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

		failedEarlier := c.State == patchspec.Failed && c.Command != w.o.Command
		version := patchspec.Step{Name: c.Name, To: c.To}.Target()
		if !failedEarlier || !patchspec.HasInstalled(w.found.Packages, version) {
			continue
		}
		w.saved.Changes = append(w.saved.Changes, patchspec.Change{
			At:      now(),
			Command: w.o.Command,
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
