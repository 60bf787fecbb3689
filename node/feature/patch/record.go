package patch

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"fleet/node/fleet"
)

func (t target) line() string { return t.id() + " " + t.version }

// packageLines lists packages as sorted lines of "name.arch version".
func packageLines(packages []pkg) []string {
	lines := make([]string, len(packages))
	for i, p := range packages {
		lines[i] = p.line()
	}
	slices.Sort(lines)
	return lines
}

func digest(packages []pkg) string {
	return fleet.Sum([]byte(strings.Join(packageLines(packages), "\n"))).String()
}

// without returns the packages of one result of packageLines that another lacks.
func without(lines, other []string) (all []target) {
	for _, line := range lines {
		if _, both := slices.BinarySearch(other, line); !both {
			id, version, _ := strings.Cut(line, " ")
			name, arch := splitID(id)
			all = append(all, target{name, arch, version})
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
	packages, err := w.m.installed(ctx)
	if err != nil {
		w.note("cannot record the changes: %v", err)
		return
	}
	w.saved.markUnfinished(packages)
	after, at := packageLines(packages), now()
	gone, added := without(open.Before, after), without(after, open.Before)
	open.Before = nil
	if w.wu != nil {
		gone = nil // sources stop listing superseded updates, but that is not a removal
	}
	add := func(s Step, done bool) {
		c := Change{At: at, Command: open.Order.Command, Action: s.Action, Name: s.Name, From: s.From, To: s.To, Reason: s.Reason, State: Installed}
		if i := slices.IndexFunc(open.Tried, func(p Patch) bool { return p.target().is(s.target()) }); i >= 0 {
			c.IDs = open.Tried[i].IDs
		}
		if !done {
			c.State, c.Reason = Failed, cmp.Or(w.saved.Unfinished[s.target().line()].Reason, open.Failures[s.Name], "not completed")
		}
		w.saved.Changes = append(w.saved.Changes, c)
	}
	unplanned := ""
	if open.Plan != nil {
		unplanned = "not in the plan"
		for _, s := range open.Plan.Steps {
			t := s.target()
			done := has(packages, t) != (s.Action == Remove)
			if changed := slices.ContainsFunc(added, t.is) || slices.ContainsFunc(gone, t.is); changed {
				added, gone = slices.DeleteFunc(added, t.is), slices.DeleteFunc(gone, target{t.name, t.arch, s.From}.is)
			} else if done {
				continue // the step was applied before this run, or is already recorded
			}
			add(s, done)
		}
	}
	other := func(t target, from, to string) {
		s := newStep(t.id(), from, to, w.compare())
		if s.Reason = unplanned; unplanned != "" {
			w.note("changed during the installation, but not in the plan: %s", s)
		}
		add(s, true)
	}
	for _, t := range added {
		from := ""
		if i := slices.IndexFunc(gone, t.samePackage); i >= 0 {
			from = gone[i].version
			gone = slices.Delete(gone, i, i+1)
		}
		other(t, from, t.version)
	}
	for _, t := range gone {
		other(t, t.version, "")
	}
}

// recordReboot completes the changes of a run that is ending. Until then they are not
// reported, so that each is reported in one form only.
func (w *worker) recordReboot(open *Run) {
	rebooted := open.Restarts && !w.booted().Before(open.Began)
	w.r.Rebooted = rebooted && open.Order.Command == w.o.Command
	for i := range w.saved.Changes {
		switch c := &w.saved.Changes[i]; {
		case !c.incomplete():
		case rebooted:
			c.Reboot = "rebooted"
		case len(w.r.Reboot) > 0:
			c.Reboot = "deferred"
		default:
			c.Reboot = "no"
		}
	}
}

// incomplete reports whether recordReboot is still to come. Older agents set neither field.
func (c *Change) incomplete() bool { return c.Action != "" && c.Reboot == "" }

// recordRepairs adds a change for each package that failed in an earlier command and has been
// completed since.
func (w *worker) recordRepairs() {
	newest := map[string]bool{}
	for _, c := range slices.Backward(w.saved.Changes) {
		if t := (Step{Name: c.Name, To: c.To}).target(); !newest[c.Name] && c.State == Failed && c.Command != w.o.Command && has(w.found.packages, t) {
			w.saved.Changes = append(w.saved.Changes, Change{
				At: now(), Command: w.o.Command, Action: Repair, Name: c.Name, From: c.From, To: c.To, State: Installed, IDs: c.IDs,
				Reason: "it had failed in command " + c.Command, Reboot: "no",
			})
		}
		newest[c.Name] = true
	}
}
