package patch

// With Like, the reference hosts decide what is installed. The baseline still decides
// compliance, and what is rejected.

import (
	"context"
	"fmt"
	"maps"
	"slices"
)

// loadReference selects the entry of Like for this host. If that fails, nothing is selected.
func (w *worker) loadReference(ctx context.Context) error {
	if len(w.o.Like) == 0 {
		return nil
	}

	w.like = new(Reference)
	packages, err := w.m.Installed(ctx)
	if err != nil {
		return err
	}

	like, err := ParseReference(w.o.Like, PlatformOf(w.product, PackageLines(packages)))
	if err != nil {
		return err
	}
	w.like = like
	w.r.Like = like.Hosts
	return nil
}

// Absent lists the reference's versions that are not installed.
func (r *Reference) Absent(packages []Package) (all []Target) {
	for _, name := range slices.Sorted(maps.Keys(r.Versions)) {
		for _, t := range r.Versions[name] {
			if !HasInstalled(packages, t) {
				all = append(all, t)
			}
		}
	}
	return all
}

// referenceSelects reports whether an offer makes a package the same as on the reference hosts.
func referenceSelects(r *Reference, p *Package, v verdict) bool {
	want, ok := r.Of(v.Target)
	if !ok || want.Version != v.Version {
		return false
	}

	// A replacement is selected only if the reference hosts no longer have the original.
	_, kept := r.Of(p.Target)
	return v.Name == p.Name || !kept
}

// compareWithReference makes a version that cannot be installed a failure, and notes the
// packages that stay different.
func (w *worker) compareWithReference(f *Found) {
	f.Like = w.like
	if w.like == nil || len(w.like.Versions) == 0 {
		return
	}

	// A version that the reference hosts have counts as requested.
	for _, u := range f.OnRequest {
		if want, ok := w.like.Of(u.Target); ok && u.SameVersion(want) {
			f.Updates[u.ID()] = append(f.Updates[u.ID()], u)
		}
	}

	var newer, unknown, gone []string
	for _, p := range f.Newest() {
		id := p.ID()
		want, ok := w.like.Of(p.Target)
		if !ok {
			if len(f.Updates[id]) > 0 {
				unknown = append(unknown, id)
			}
			continue
		}

		offered := slices.ContainsFunc(f.Updates[id], func(u Update) bool { return u.SameVersion(want) })
		switch order := f.Compare(want.Version, p.Version); {
		case order < 0:
			newer = append(newer, id)
		case order > 0 && !offered:
			f.Updates[id] = append(f.Updates[id], Update{Target: want, Hold: UnavailableReason})
			if !p.Held {
				gone = append(gone, id)
				w.failures[id] = fmt.Sprintf("no source or peer offers %s, the version on %s", want.Version, w.like.Hosts)
			}
		}
	}

	if w.found != nil { // only the first scan makes notes
		return
	}
	if len(gone) > 0 {
		w.note("the installation fails for versions that are no longer offered; patch %s again, with --via so that a peer keeps them: %s",
			w.like.Hosts, Abbreviate(gone))
	}
	if len(newer) > 0 {
		w.note("newer than on %s, and not downgraded: %s", w.like.Hosts, Abbreviate(newer))
	}
	if len(unknown) > 0 {
		w.note("not installed on %s, so not selected for an update: %s", w.like.Hosts, Abbreviate(unknown))
	}
}

// Permits returns an error if a step installs a dependency at a different version than the
// reference hosts have.
func (r *Reference) Permits(s *Step) error {
	if r == nil || s.To == "" {
		return nil
	}

	want, ok := r.Of(s.Target())
	if !ok {
		s.Reason += " (not on " + r.Hosts + ")"
	} else if want.Version != s.To {
		return fmt.Errorf("it would %s, but the version on %s is %s", s, r.Hosts, want.Version)
	}
	return nil
}
