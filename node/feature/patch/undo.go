package patch

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/pkgversion"
	"fleet/node/spec/definition"
)

// An undo is an installation that restores the package versions from before earlier patch
// commands. The versions that it reverts stay on hold until they are released.

// UndoneReason is why an update that is on hold is not installed.
const UndoneReason = "undone; see fleet patch release"

// releaseHolds ends the holds that the order names.
func (w *worker) releaseHolds() {
	for _, id := range slices.Sorted(maps.Keys(w.saved.Undone)) {
		name, arch := SplitID(id)
		t := Target{Name: name, Arch: arch, Version: w.saved.Undone[id]}
		if MatchesList(w.o.Release, t, nil) {
			delete(w.saved.Undone, id)
			w.r.Released = append(w.r.Released, t.Line())
		}
	}
}

func (w *worker) hold(t Target) {
	if w.saved.Undone == nil {
		w.saved.Undone = map[string]string{}
	}
	if !w.saved.onHold(t, w.compare()) {
		w.saved.Undone[t.ID()] = t.Version
	}
}

// onHold reports whether a version, or a later one, was undone.
func (s *Saved) onHold(t Target, compare func(a, b string) int) bool {
	undone := s.Undone[t.ID()]
	return undone != "" && compare(t.Version, undone) <= 0
}

// markHolds marks the updates that are on hold. Order.Hold can list versions for other
// distributions, so entries that are not available to this host are ignored.
func (w *worker) markHolds(f *Found) {
	for _, t := range TargetsWithout(w.o.Hold, nil) {
		if slices.ContainsFunc(f.Updates[t.ID()], func(u Update) bool { return u.SameVersion(t) }) {
			w.hold(t)
		}
	}

	for _, updates := range f.Updates {
		for i := range updates {
			if w.saved.onHold(updates[i].Target, f.Compare) {
				updates[i].Hold = UndoneReason
			}
		}
	}
}

// undone lists the changes of the commands in Order.Undo.
func (w *worker) undone() []Change {
	return slices.DeleteFunc(slices.Clone(w.saved.Changes), func(c Change) bool {
		return !slices.Contains(w.o.Undo, c.Command) || c.Action == Repair
	})
}

// earlierVersions lists the versions that an undo may install.
func (w *worker) earlierVersions() (all []Target) {
	for _, c := range w.undone() {
		if c.From != "" && c.To != "" {
			all = append(all, Step{Name: c.Name, To: c.From}.Target())
		}
	}
	return all
}

// planUndo is the second half of prepare for an undo.
func (w *worker) planUndo(ctx context.Context) (*Plan, []Patch) {
	plan := &Plan{Steps: []Step{}}
	keep := func(name, from, to, why string) {
		plan.Kept = append(plan.Kept, Step{Action: Keep, Name: name, From: from, To: to, Reason: "cannot undo: " + why})
	}
	if w.mayHaveForgottenChanges() {
		keep("older changes", "", "", fmt.Sprintf("the host remembers only its last %d", maxChanges))
	}

	var wanted []Patch
	for _, c := range w.undone() {
		old := Step{Name: c.Name, To: c.From}.Target()
		added := Step{Name: c.Name, To: c.To}.Target()
		if c.To != "" {
			w.hold(added)
			w.r.Held = append(w.r.Held, added.Line())
		}

		present := slices.ContainsFunc(w.found.Packages, func(p Package) bool { return p.SameVersion(added) })
		switch {
		case HasInstalled(w.found.Packages, old), c.From == "" && !present:
			// The package is already as it was before the run.
		case c.To == "":
			keep(c.Name, "", c.From, "the run removed it; install it again by hand")
		case c.From == "" && bootCritical(added.Name):
			keep(c.Name, c.To, "", "a new kernel or boot package is not removed; boot the earlier one")
		case c.From == "":
			plan.Added = append(plan.Added, Step{Action: Keep, Name: c.Name, From: c.To, Reason: "the run added it"})
		case !present:
			keep(c.Name, c.To, c.From, "it has changed since the run")
		default:
			wanted = append(wanted, Patch{Name: c.Name, Version: c.To, Offered: c.From})
		}
	}

	patches := w.feasible(ctx, wanted, w.planner(ctx, plan))
	if taken := w.takenOver(ctx, plan); len(taken) > 0 {
		maps.Copy(w.failures, taken)
		plan.Steps = []Step{}
		patches = slices.DeleteFunc(patches, func(p Patch) bool { return taken[p.Name] != "" })
		patches = w.feasible(ctx, patches, w.planner(ctx, plan))
	}

	// A downgrade that cannot be planned is reported as kept, not as a failed patch.
	for _, p := range wanted {
		if why := w.failures[p.Name]; why != "" {
			keep(p.Name, p.Version, p.Offered, why)
			delete(w.failures, p.Name)
		}
	}
	plan.Added = slices.DeleteFunc(plan.Added, func(added Step) bool { return plan.Changes(added.Name) })
	return plan, patches
}

// mayHaveForgottenChanges reports whether the full history may have dropped changes of the
// commands to undo: it has none of theirs, or begins with one.
func (w *worker) mayHaveForgottenChanges() bool {
	if len(w.saved.Changes) < maxChanges {
		return false
	}
	return len(w.undone()) == 0 || slices.Contains(w.o.Undo, w.saved.Changes[0].Command)
}

// Changes reports whether the plan has a step for the package with the given ID.
func (p *Plan) Changes(id string) bool {
	return slices.ContainsFunc(p.Steps, func(s Step) bool { return s.Name == id })
}

// debRelation matches the name, operator and version of a relation such as "libc6:any (<< 2.36)".
var debRelation = lazyregexp.New(`([a-z0-9.+-]+)(?::\S+)?(?: \(([<=>]+) ([^)]+)\))?`)

// takenOver explains, by package, the downgrades that dpkg would report as done without restoring
// all files, because an added package that stays has taken them over.
func (w *worker) takenOver(ctx context.Context, plan *Plan) map[string]string {
	taken := map[string]string{}
	if !definition.UsesApt(w.baseline.OperatingSystem) {
		return taken
	}

	for _, added := range plan.Added {
		if plan.Changes(added.Name) {
			continue
		}

		replaces, err := DebReplaces(ctx, w.tools, added.Target())
		for _, s := range plan.Steps {
			if s.Action != Downgrade {
				continue
			}
			if InDebRelations(replaces, s.Target()) {
				taken[s.Name] = added.Name + ", which the run added, has taken over some of its files; downgrade and remove them by hand"
			} else if err != nil {
				taken[s.Name] = fmt.Sprintf("cannot check whether %s has taken over its files: %v", added.Name, err)
			}
		}
	}
	return taken
}

// InDebRelations reports whether t satisfies one of the relations in a deb's control field.
func InDebRelations(field string, t Target) bool {
	for _, m := range debRelation.FindAllStringSubmatch(field, -1) {
		name, operator, version := m[1], m[2], m[3]
		if name != t.Name {
			continue
		}
		if operator == "" || operatorAccepts(operator, pkgversion.Deb(t.Version, version)) {
			return true
		}
	}
	return false
}

// undoProblem names the first planned downgrade that did not happen.
func (w *worker) undoProblem() error {
	if w.r.Plan == nil {
		return nil
	}
	for _, s := range w.r.Plan.Steps {
		if s.Action == Downgrade && !HasInstalled(w.found.Packages, s.Target()) {
			why := cmp.Or(w.failures[s.Name], "not completed")
			for _, added := range w.r.Plan.Added {
				if strings.Contains(why, "also in package "+added.Target().Name+" ") {
					why += "; the run added that package, so remove it and undo again"
				}
			}
			return fmt.Errorf("cannot %s: %s", s, why)
		}
	}
	return nil
}

// CachedFile returns the file of a version in the cache of apt or dnf, or "".
func CachedFile(t *Tools, v Target) string {
	if v.Arch == "" {
		return ""
	}

	rpm := "/*/packages/" + RPMLabel(v) + ".rpm"
	patterns := []string{
		"/var/cache/apt/archives/" + debFile(v),
		dnfCache + rpm,
		"/var/cache/dnf" + rpm,
		"/var/cache/libdnf5" + rpm,
	}
	for _, pattern := range patterns {
		if paths := MatchingFiles(t.Path(pattern)); len(paths) > 0 {
			return paths[0]
		}
	}
	return ""
}

// debFile is apt's name for a downloaded package.
func debFile(t Target) string {
	quote := strings.NewReplacer("_", "%5f", ":", "%3a").Replace
	return quote(t.Name) + "_" + quote(t.Version) + "_" + quote(t.Arch) + ".deb"
}

// DebReplaces returns the Replaces field of an installed deb.
func DebReplaces(ctx context.Context, t *Tools, deb Target) (string, error) {
	return t.Read(ctx, "dpkg-query", "-Wf", "${Replaces}", aptName(deb))
}
