package patch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/spec/definition"
)

// Plan is everything that an installation may do on a host.
type Plan struct {
	Steps  []Step   `json:"Steps"`
	Reboot []string `json:"Reboot,omitempty"` // why a reboot is expected; if empty, the host is not rebooted
	Repair []string `json:"Repair,omitempty"` // partly installed debs that are configured first
	Fails  []string `json:"Fails,omitempty"`  // patches that the installation would fail
	Kept   []Step   `json:"Kept,omitempty"`   // changes that an undo cannot take back
	Added  []Step   `json:"Added,omitempty"`  // new dependencies that an undo leaves installed
}

// Step is one change to the package database.
type Step struct {
	Action string `json:"Action"`
	Name   string `json:"Name"`           // openssl.amd64
	From   string `json:"From,omitempty"` // empty for Add
	To     string `json:"To,omitempty"`   // empty for Remove

	// Reason explains a step that is not itself a patch. A manager sets it only on removals
	// that are part of any upgrade: "replaced by NAME", or an old kernel.
	Reason string `json:"Reason,omitempty"`
}

// Actions of a step.
const (
	Upgrade   = "upgrade"
	Downgrade = "downgrade"
	Add       = "install"
	Remove    = "remove"
	Repair    = "repair" // only in a Change
	Keep      = "keep"   // only in Plan.Kept and Plan.Added
)

func newStep(id, from, to string, compare func(a, b string) int) Step {
	s := Step{Action: Upgrade, Name: id, From: from, To: to}
	switch {
	case from == "":
		s.Action = Add
	case to == "":
		s.Action = Remove
	case compare(to, from) < 0:
		s.Action = Downgrade
	}
	return s
}

// target is the version that a step installs or removes.
func (s Step) target() target {
	name, arch := splitID(s.Name)
	return target{name, arch, cmp.Or(s.To, s.From)}
}

func (s Step) String() string {
	if s.From != "" && s.To != "" {
		return fmt.Sprintf("%s %s %s -> %s", s.Action, s.Name, s.From, s.To)
	}
	return fmt.Sprintf("%s %s %s", s.Action, s.Name, s.From+s.To)
}

// allows rejects steps that are outside the plan. A nil plan allows all.
func (p *Plan) allows(steps []Step) error {
	if p == nil {
		return nil
	}
	for _, s := range steps {
		planned := slices.ContainsFunc(p.Steps, func(t Step) bool { return t.Action == s.Action && t.target().is(s.target()) })
		if !planned {
			return fmt.Errorf("it would %s, which is not in the plan", s)
		}
	}
	return nil
}

// prepare refreshes the sources, scans and plans. It is all that a scan does and the first
// thing that an installation does. It returns the patches in the plan.
func (w *worker) prepare(ctx context.Context) ([]Patch, error) {
	// A failed refresh does not stop the scan, which reports it as a reason for an unknown result.
	w.saved.Refresh = ""
	if err := w.refresh(ctx); err != nil {
		w.saved.Refresh = err.Error()
	}

	clear(w.failures) // left from a scan with the previous package lists
	if err := w.scan(ctx); err != nil {
		return nil, err
	}
	if w.unlike != nil {
		return nil, w.unlike
	}
	if err := w.checkOverrideList(); err != nil {
		return nil, err
	}
	w.recordRepairs()

	choose := w.planPatches
	if len(w.o.Undo) > 0 {
		choose = w.planUndo
	}
	plan, patches := choose(ctx)
	slices.SortFunc(plan.Steps, func(a, b Step) int { return strings.Compare(a.Name, b.Name) })
	for _, s := range plan.Steps {
		if s.Reason != "" && s.To != "" {
			w.r.With = append(w.r.With, s.target().name+" "+s.To)
		}
	}
	if definition.UsesApt(w.baseline.OperatingSystem) && !w.matchesNothing() {
		for _, p := range w.r.Of(Failed) {
			plan.Repair = append(plan.Repair, p.Name)
		}
	}
	w.r.Plan = plan

	// A pending reboot alone justifies rebooting, unless the command found nothing to install
	// because of an unknown result, an unmatched name or an undo.
	specialCase := w.r.Unknown != "" || len(w.r.Unmatched) > 0 || len(w.o.Undo) > 0
	missed := len(patches) == 0 && specialCase
	if w.o.mayReboot() && !missed {
		expected, err := w.expectReboot(ctx, plan.Steps)
		if err != nil {
			return nil, err
		}
		plan.Reboot = slices.Concat(w.r.Reboot, expected)
	}
	return patches, context.Cause(ctx)
}

// checkOverrideList reports the patterns of Order.Only that match nothing. It returns an error if
// one is an advisory or CVE that may affect the host nevertheless.
func (w *worker) checkOverrideList() error {
	w.r.Unmatched = w.found.unmatched(w.o.Only)
	for _, name := range w.r.Unmatched {
		if err := w.checkAdvisory(name); err != nil && definition.NamesAdvisory(name) {
			if w.unfixable[strings.ToUpper(name)] != "" { // it does match a package, which has no fix
				w.r.Unmatched = slices.DeleteFunc(w.r.Unmatched, func(other string) bool { return other == name })
			}
			return err
		}
	}

	// These CVEs also affect other packages, which can be fixed.
	for _, id := range slices.Sorted(maps.Keys(w.unfixable)) {
		w.note("%s", w.unfixable[id])
	}
	return nil
}

// planPatches plans the wanted patches.
func (w *worker) planPatches(ctx context.Context) (*Plan, []Patch) {
	plan := &Plan{Steps: []Step{}}
	wanted := slices.DeleteFunc(slices.Clone(w.r.Patches), func(p Patch) bool { return !p.wanted })
	patches := w.feasible(ctx, wanted, w.planner(ctx, plan))

	for i := range w.r.Patches {
		p := &w.r.Patches[i]
		withheld := p.selected && !p.wanted
		if withheld && w.o.Fixes != nil && len(p.IDs) > 0 { // the host would keep a CVE that the order names
			w.failures[p.Name] = p.Reason
		}
		if w.failures[p.Name] != "" {
			p.Reason = w.failures[p.Name]
			plan.Fails = append(plan.Fails, p.Name)
		}
	}
	return plan, patches
}

// planner returns a function for feasible that keeps the last transaction that it resolved.
func (w *worker) planner(ctx context.Context, plan *Plan) func([]Patch) error {
	return func(some []Patch) error {
		_, steps, err := w.resolve(ctx, some)
		if err == nil {
			plan.Steps = steps
		}
		return err
	}
}

// absentError is a version that cannot be obtained.
type absentError struct {
	target
	error
}

// absent returns an explanation if err means that version t is unavailable, and otherwise "".
func absent(err error, t target) string {
	if e, ok := errors.AsType[absentError](err); ok && e.is(t) {
		return err.Error()
	}

	const aptNotFound = "Version '%s' for '%s' was not found"
	if failedWith(err, fmt.Sprintf(aptNotFound, t.version, t.name), fmt.Sprintf(aptNotFound, t.version, aptName(t))) {
		return notOffered(t).Error()
	}
	return ""
}

func notOffered(t target) error {
	return absentError{t, fmt.Errorf("no cache, peer or repository has version %s", t.version)}
}

// matchesNothing reports whether the order names patches, and the host has none of them.
func (w *worker) matchesNothing() bool {
	return len(w.o.Only) > 0 && len(w.found.unmatched(w.o.Only)) == len(w.o.Only)
}

// feasible returns as many patches as try accepts together, and records why the others
// fail. The last successful call of try is for exactly the returned patches.
func (w *worker) feasible(ctx context.Context, patches []Patch, try func([]Patch) error) (accepted []Patch) {
	var add func([]Patch)
	add = func(some []Patch) {
		if len(some) == 0 || ctx.Err() != nil {
			return
		}
		err := try(slices.Concat(accepted, some))
		if err == nil {
			accepted = append(accepted, some...)
			return
		}

		// If the error names an unavailable version, there is no need to bisect to find it.
		var rest []Patch
		for _, p := range some {
			if why := absent(err, p.target()); why != "" {
				w.failures[p.Name] = why
			} else {
				rest = append(rest, p)
			}
		}

		switch {
		case len(rest) < len(some):
			add(rest)
		case len(some) == 1 || locked(err):
			for _, p := range some {
				w.failures[p.Name] = err.Error()
			}
		default:
			add(some[:len(some)/2])
			add(some[len(some)/2:])
		}
	}

	add(patches)
	return accepted
}

// maxExclusions bounds how often the package manager is asked for another solution.
const maxExclusions = 20

// resolve finds a transaction that installs patches and that the baseline, the order and
// the plan (once there is one) permit. If the package manager chooses a version that is
// not permitted, it is asked again without it: there may be an alternative, or the
// dependency may be a weak one.
func (w *worker) resolve(ctx context.Context, patches []Patch) (req request, steps []Step, err error) {
	req = w.requestFor(patches)

	// The reason for the first exclusion explains a failure better than the errors that follow from it.
	var refusal error
	for range maxExclusions {
		steps, err = w.m.resolve(ctx, req)
		if err != nil {
			if !req.remove && !locked(err) {
				req.remove = true // retry with removals allowed, to find out which package conflicts
				continue
			}
			return req, nil, cmp.Or(refusal, err)
		}

		excluded := len(req.exclude)
		for i := range steps {
			s := &steps[i]
			asked := s.To != "" && slices.ContainsFunc(req.install, s.target().is)
			why := w.checkStep(s, asked)
			if why == nil {
				continue
			}

			err = cmp.Or(err, why)
			if s.To != "" && !asked { // only a dependency can be excluded
				req.exclude = append(req.exclude, s.target())
				refusal = cmp.Or(refusal, why)
			}
		}

		if err == nil {
			return req, steps, w.complete(ctx, req, steps)
		}
		if len(req.exclude) == excluded {
			break // the same request would get the same solution
		}
	}
	return req, nil, cmp.Or(refusal, err)
}

// requestFor returns the initial request for installing patches.
func (w *worker) requestFor(patches []Patch) (req request) {
	for i := range patches {
		req.install = append(req.install, patches[i].target())
	}

	switch {
	case len(w.o.Undo) > 0:
		req.downgrade = true
	case w.like != nil:
		req.prefer = w.like.absent(w.found.packages)
	default:
		for _, p := range w.r.Patches {
			if p.wanted || p.Reason == Unlisted {
				req.prefer = append(req.prefer, p.target())
			}
		}
	}
	return req
}

// checkStep checks one step against the baseline, the order, the reference hosts and the plan.
func (w *worker) checkStep(s *Step, asked bool) error {
	if err := w.permit(s, asked); err != nil {
		return err
	}
	if err := w.like.permits(s); err != nil {
		return err
	}
	return w.r.Plan.allows([]Step{*s})
}

// complete checks that the package manager has not skipped a requested version.
func (w *worker) complete(ctx context.Context, req request, steps []Step) error {
	skipped := slices.DeleteFunc(slices.Clone(req.install), func(t target) bool {
		return slices.ContainsFunc(steps, func(s Step) bool { return s.To != "" && s.target().is(t) })
	})
	if len(skipped) == 0 {
		return nil
	}

	packages, err := w.m.installed(ctx)
	for _, t := range skipped {
		if !slices.ContainsFunc(packages, func(p pkg) bool { return p.is(t) }) {
			if req.downgrade && err == nil { // dnf skips what it cannot find
				return notOffered(t)
			}
			return errors.Join(err, fmt.Errorf("the package manager would not install %s %s", t.id(), t.version))
		}
	}
	return nil
}

// permit checks one step against the baseline and the order, and explains it in Reason.
func (w *worker) permit(s *Step, asked bool) error {
	if asked {
		return nil
	}

	t := s.target()
	listed := w.rejects(s)
	if listed && w.baseline.Block {
		return fmt.Errorf("it would %s, which is rejected", s)
	}
	if isHeld(w.found.packages, t) {
		return fmt.Errorf("it would %s, which is %s", s, heldReason)
	}

	switch {
	case s.Action == Downgrade && slices.ContainsFunc(w.earlierVersions(), t.is):
		s.Reason = "dependency"
	case s.Action == Downgrade:
		return fmt.Errorf("it would %s, and patching never downgrades", s)
	case s.To != "" && w.saved.onHold(t, w.found.compare):
		return fmt.Errorf("it would %s, which was %s", s, UndoneReason)
	case s.Action == Remove:
		return w.permitRemoval(s)
	case listed:
		s.Reason = "dependency (rejected, but not blocked)"
	default:
		s.Reason = "dependency"
	}
	return nil
}

// permitRemoval is the part of permit for a step that removes a package.
func (w *worker) permitRemoval(s *Step) error {
	t := s.target()
	addedByUndoneRun := slices.ContainsFunc(w.undone(), func(c Change) bool { return c.From == "" && c.Name == s.Name })
	switch {
	case addedByUndoneRun && !bootCritical(t.name):
		s.Reason = "the run added it"
		return nil
	case s.Reason != "":
		return nil // part of any upgrade; see Step.Reason
	case named(w.o.Removable, t, nil):
		s.Reason = "conflict"
		return nil
	}

	for _, u := range w.found.updates[t.id()] {
		if u.hold == heldReason || u.hold == pinnedReason {
			return fmt.Errorf("it would %s, whose own update is locked or pinned on this host; release that, or add --allow-remove %s",
				s, t.name)
		}
	}
	return fmt.Errorf("it would %s; to allow that, add --allow-remove %s", s, t.name)
}

// rejects reports whether the baseline's list of rejected patches covers a step.
func (w *worker) rejects(s *Step) bool {
	t := s.target()
	if s.Action != Remove {
		return named(w.baseline.Rejected, t, w.found.fixedBy(s))
	}

	if named(w.o.Removable, t, nil) || named(w.o.Only, t, nil) {
		return false
	}
	// Only rejecting the whole package, not one version, protects it from removal.
	return named(w.baseline.Rejected, target{name: t.name, arch: t.arch}, nil)
}

// fixedBy returns the advisories and CVEs that a step fixes.
func (f *found) fixedBy(s *Step) (ids []string) {
	if s.To == "" {
		return nil
	}
	for _, x := range f.fixes[s.Name] {
		if x.name != s.target().name {
			continue
		}
		fixedBefore := s.From != "" && f.compare(x.version, s.From) <= 0
		fixedAfter := f.compare(x.version, s.To) <= 0
		if fixedAfter && !fixedBefore {
			ids = append(ids, x.ids...)
		}
	}
	return ids
}

// isHeld reports whether the host forbids any change to the package of t.
func isHeld(packages []pkg, t target) bool {
	return slices.ContainsFunc(packages, func(p pkg) bool { return p.held && p.samePackage(t) })
}
