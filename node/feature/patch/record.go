package patch

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
)

func (t Target) Line() string { return t.ID() + " " + t.Version }

// PackageLines lists packages as sorted lines of "name.arch version".
func PackageLines(packages []Package) []string {
	lines := make([]string, len(packages))
	for i, p := range packages {
		lines[i] = p.Line()
	}
	slices.Sort(lines)
	return lines
}

func digest(packages []Package) string {
	return fleet.Sum([]byte(strings.Join(PackageLines(packages), "\n"))).String()
}

// TargetsWithout returns the packages of one result of packageLines that another lacks.
func TargetsWithout(lines, other []string) (all []Target) {
	for _, line := range lines {
		if _, both := slices.BinarySearch(other, line); !both {
			id, version, _ := strings.Cut(line, " ")
			name, arch := SplitID(id)
			all = append(all, Target{Name: name, Arch: arch, Version: version})
		}
	}
	return all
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

	after := PackageLines(packages)
	gone := TargetsWithout(open.Before, after)
	added := TargetsWithout(after, open.Before)
	open.Before = nil // so that the changes are recorded only once
	if w.wu != nil {
		gone = nil // sources stop listing superseded updates, but that is not a removal
	}

	at := now()
	if open.Plan != nil {
		for _, s := range open.Plan.Steps {
			t := s.Target()
			shouldHave := s.Action != Remove
			done := HasInstalled(packages, t) == shouldHave
			changed := slices.ContainsFunc(added, t.SameVersion) || slices.ContainsFunc(gone, t.SameVersion)
			if changed {
				old := Target{Name: t.Name, Arch: t.Arch, Version: s.From}
				added = slices.DeleteFunc(added, t.SameVersion)
				gone = slices.DeleteFunc(gone, old.SameVersion)
			} else if done {
				continue // the step was applied before this run, or is already recorded
			}
			w.recordStep(open, s, at, done)
		}
	}

	// The plan does not explain the remaining differences. A run of an older release has no plan.
	for _, s := range StepsBetween(gone, added, w.compare()) {
		if open.Plan != nil {
			s.Reason = "not in the plan"
			w.note("changed during the installation, but not in the plan: %s", s)
		}
		w.recordStep(open, s, at, true)
	}
}

// recordStep adds one step of a run to the host's history.
func (w *worker) recordStep(open *Run, s Step, at time.Time, done bool) {
	c := Change{
		At:      at,
		Command: open.Order.Command,
		Action:  s.Action,
		Name:    s.Name,
		From:    s.From,
		To:      s.To,
		Reason:  s.Reason,
		State:   Installed,
	}
	if i := slices.IndexFunc(open.Tried, func(p Patch) bool { return p.Target().SameVersion(s.Target()) }); i >= 0 {
		c.IDs = open.Tried[i].IDs
	}
	if !done {
		c.State = Failed
		c.Reason = cmp.Or(w.saved.Unfinished[s.Target().Line()].Reason, open.Failures[s.Name], "not completed")
	}
	w.saved.Changes = append(w.saved.Changes, c)
}

// StepsBetween turns removed and added versions into steps. Two versions of one package become
// an upgrade or a downgrade.
func StepsBetween(gone, added []Target, compare func(a, b string) int) (steps []Step) {
	gone = slices.Clone(gone)
	for _, t := range added {
		from := ""
		if i := slices.IndexFunc(gone, t.SamePackage); i >= 0 {
			from = gone[i].Version
			gone = slices.Delete(gone, i, i+1)
		}
		steps = append(steps, NewStep(t.ID(), from, t.Version, compare))
	}
	for _, t := range gone {
		steps = append(steps, NewStep(t.ID(), t.Version, "", compare))
	}
	return steps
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

// Incomplete reports whether recordReboot is still to come. Older agents set neither field.
func (c *Change) Incomplete() bool { return c.Action != "" && c.Reboot == "" }

// recordRepairs adds a change for each package that failed in an earlier command and has been
// completed since.
func (w *worker) recordRepairs() {
	seen := map[string]bool{}
	for _, c := range slices.Backward(w.saved.Changes) {
		if seen[c.Name] {
			continue // only the newest change of a package counts
		}
		seen[c.Name] = true

		failedEarlier := c.State == Failed && c.Command != w.o.Command
		version := Step{Name: c.Name, To: c.To}.Target()
		if !failedEarlier || !HasInstalled(w.found.Packages, version) {
			continue
		}
		w.saved.Changes = append(w.saved.Changes, Change{
			At:      now(),
			Command: w.o.Command,
			Action:  Repair,
			Name:    c.Name,
			From:    c.From,
			To:      c.To,
			State:   Installed,
			IDs:     c.IDs,
			Reason:  "it had failed in command " + c.Command,
			Reboot:  "no",
		})
	}
}
