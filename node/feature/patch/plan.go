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
	for _, s := range steps {
		if p != nil && !slices.ContainsFunc(p.Steps, func(t Step) bool { return t.Action == s.Action && t.target().is(s.target()) }) {
			return fmt.Errorf("it would %s, which is not in the plan", s)
		}
	}
	return nil
}

// prepare refreshes the sources, scans and plans. It is all that a scan does and the first
// thing that an installation does. It returns the patches in the plan.
func (w *worker) prepare(ctx context.Context) ([]Patch, error) {
	w.saved.Refresh = ""
	if err := w.refresh(ctx); err != nil {
		w.saved.Refresh = err.Error()
	}
	clear(w.failures) // left from a scan with the previous package lists
	if err := cmp.Or(w.scan(ctx), w.unlike); err != nil {
		return nil, err
	}
	w.r.Unmatched = w.found.unmatched(w.o.Only)
	for _, name := range w.r.Unmatched {
		if err := w.checkAdvisory(name); err != nil && definition.NamesAdvisory(name) {
			w.r.Unmatched = slices.DeleteFunc(w.r.Unmatched, func(other string) bool { return other == name && w.unfixable[strings.ToUpper(name)] != "" })
			return nil, err
		}
	}
	for _, id := range slices.Sorted(maps.Keys(w.unfixable)) { // it also affects other packages, which can be fixed
		w.note("%s", w.unfixable[id])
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
	missed := len(patches) == 0 && (w.r.Unknown != "" || len(w.r.Unmatched)+len(w.o.Undo) > 0)
	if w.o.Reboot && w.o.Restarts && !missed {
		expected, err := w.expectReboot(ctx, plan.Steps)
		if err != nil {
			return nil, err
		}
		plan.Reboot = slices.Concat(w.r.Reboot, expected)
	}
	return patches, context.Cause(ctx)
}

// planPatches plans the wanted patches.
func (w *worker) planPatches(ctx context.Context) (*Plan, []Patch) {
	plan := &Plan{Steps: []Step{}}
	patches := w.feasible(ctx, slices.DeleteFunc(slices.Clone(w.r.Patches), func(p Patch) bool { return !p.wanted }), w.planner(ctx, plan))
	for i := range w.r.Patches {
		p := &w.r.Patches[i]
		if w.o.Fixes != nil && p.selected && !p.wanted && len(p.IDs) > 0 { // the host would keep a CVE that the order names
			w.failures[p.Name] = p.Reason
		}
		if w.failures[p.Name] != "" {
			p.Reason, plan.Fails = w.failures[p.Name], append(plan.Fails, p.Name)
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
	if failedWith(err, fmt.Sprintf("Version '%s' for '%s' was not found", t.version, t.name), fmt.Sprintf("Version '%s' for '%s' was not found", t.version, aptName(t))) {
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
		rest := slices.DeleteFunc(slices.Clone(some), func(p Patch) bool {
			why := absent(err, p.target())
			if why != "" {
				w.failures[p.Name] = why
			}
			return why != ""
		})
		switch {
		case err == nil:
			accepted = append(accepted, some...)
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
	for i := range patches {
		req.install = append(req.install, patches[i].target())
	}
	for _, p := range w.r.Patches {
		if p.wanted || p.Reason == Unlisted {
			req.prefer = append(req.prefer, p.target())
		}
	}
	if w.like != nil {
		req.prefer = w.like.absent(w.found.packages)
	}
	if req.downgrade = len(w.o.Undo) > 0; req.downgrade {
		req.prefer = nil
	}
	var refusal error
	for range maxExclusions {
		if steps, err = w.m.resolve(ctx, req); err != nil {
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
			why := cmp.Or(w.permit(s, asked), w.like.permits(s), w.r.Plan.allows(steps[i:i+1]))
			if err = cmp.Or(err, why); why != nil && s.To != "" && !asked {
				req.exclude = append(req.exclude, s.target())
				refusal = cmp.Or(refusal, why)
			}
		}
		if err == nil {
			return req, steps, w.complete(ctx, req, steps)
		}
		if len(req.exclude) == excluded {
			break
		}
	}
	return req, nil, cmp.Or(refusal, err)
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
	t, f := s.target(), w.found
	var ids []string
	for _, x := range f.fixes[s.Name] {
		if s.To != "" && x.name == t.name && f.compare(x.version, s.To) <= 0 && (s.From == "" || f.compare(x.version, s.From) > 0) {
			ids = append(ids, x.ids...)
		}
	}
	listed := named(w.baseline.Rejected, t, ids)
	if s.Action == Remove { // only rejecting the whole package, not one version, protects it from removal
		listed = named(w.baseline.Rejected, target{name: t.name, arch: t.arch}, nil) && !named(w.o.Removable, t, nil) && !named(w.o.Only, t, nil)
	}
	switch {
	case listed && w.baseline.Block:
		return fmt.Errorf("it would %s, which is rejected", s)
	case slices.ContainsFunc(f.packages, func(p pkg) bool { return p.held && p.samePackage(t) }):
		return fmt.Errorf("it would %s, which is %s", s, heldReason)
	case s.Action == Downgrade && slices.ContainsFunc(w.earlierVersions(), t.is):
		s.Reason = "dependency"
	case s.Action == Downgrade:
		return fmt.Errorf("it would %s, and patching never downgrades", s)
	case s.To != "" && w.saved.onHold(t, f.compare):
		return fmt.Errorf("it would %s, which was %s", s, UndoneReason)
	case s.Action == Remove && slices.ContainsFunc(w.undone(), func(c Change) bool { return c.From == "" && c.Name == s.Name }) && !bootCritical(t.name):
		s.Reason = "the run added it"
	case s.Action == Remove && s.Reason == "" && !named(w.o.Removable, t, nil):
		if slices.ContainsFunc(f.updates[t.id()], func(u update) bool { return u.hold == heldReason || u.hold == pinnedReason }) {
			return fmt.Errorf("it would %s, whose own update is locked or pinned on this host; release that, or add --allow-remove %s", s, t.name)
		}
		return fmt.Errorf("it would %s; to allow that, add --allow-remove %s", s, t.name)
	case s.Action == Remove:
		s.Reason = cmp.Or(s.Reason, "conflict")
	case listed:
		s.Reason = "dependency (rejected, but not blocked)"
	default:
		s.Reason = "dependency"
	}
	return nil
}
