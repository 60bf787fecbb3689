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

	w.like = new(reference)
	packages, err := w.m.installed(ctx)
	if err != nil {
		return err
	}

	like, err := parseReference(w.o.Like, PlatformOf(w.product, packageLines(packages)))
	if err != nil {
		return err
	}
	w.like = like
	w.r.Like = like.hosts
	return nil
}

// absent lists the reference's versions that are not installed.
func (r *reference) absent(packages []pkg) (all []target) {
	for _, name := range slices.Sorted(maps.Keys(r.versions)) {
		for _, t := range r.versions[name] {
			if !has(packages, t) {
				all = append(all, t)
			}
		}
	}
	return all
}

// selects reports whether an offer makes a package the same as on the reference hosts.
func (r *reference) selects(p *pkg, v verdict) bool {
	want, ok := r.of(v.target)
	if !ok || want.version != v.version {
		return false
	}

	// A replacement is selected only if the reference hosts no longer have the original.
	_, kept := r.of(p.target)
	return v.name == p.name || !kept
}

// compareWithReference makes a version that cannot be installed a failure, and notes the
// packages that stay different.
func (w *worker) compareWithReference(f *found) {
	f.like = w.like
	if w.like == nil || len(w.like.versions) == 0 {
		return
	}

	// A version that the reference hosts have counts as requested.
	for _, u := range f.onRequest {
		if want, ok := w.like.of(u.target); ok && u.is(want) {
			f.updates[u.id()] = append(f.updates[u.id()], u)
		}
	}

	var newer, unknown, gone []string
	for _, p := range f.newest() {
		id := p.id()
		want, ok := w.like.of(p.target)
		if !ok {
			if len(f.updates[id]) > 0 {
				unknown = append(unknown, id)
			}
			continue
		}

		offered := slices.ContainsFunc(f.updates[id], func(u update) bool { return u.is(want) })
		switch order := f.compare(want.version, p.version); {
		case order < 0:
			newer = append(newer, id)
		case order > 0 && !offered:
			f.updates[id] = append(f.updates[id], update{target: want, hold: unavailable})
			if !p.held {
				gone = append(gone, id)
				w.failures[id] = fmt.Sprintf("no source or peer offers %s, the version on %s", want.version, w.like.hosts)
			}
		}
	}

	if w.found != nil { // only the first scan makes notes
		return
	}
	if len(gone) > 0 {
		w.note("the installation fails for versions that are no longer offered; patch %s again, with --via so that a peer keeps them: %s",
			w.like.hosts, abbreviate(gone))
	}
	if len(newer) > 0 {
		w.note("newer than on %s, and not downgraded: %s", w.like.hosts, abbreviate(newer))
	}
	if len(unknown) > 0 {
		w.note("not installed on %s, so not selected for an update: %s", w.like.hosts, abbreviate(unknown))
	}
}

// permits returns an error if a step installs a dependency at a different version than the
// reference hosts have.
func (r *reference) permits(s *Step) error {
	if r == nil || s.To == "" {
		return nil
	}

	want, ok := r.of(s.target())
	if !ok {
		s.Reason += " (not on " + r.hosts + ")"
	} else if want.version != s.To {
		return fmt.Errorf("it would %s, but the version on %s is %s", s, r.hosts, want.version)
	}
	return nil
}
