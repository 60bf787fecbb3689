package patch

// With Like, the reference hosts decide what is installed. The baseline still decides
// compliance, and what is rejected.

import (
	"context"
	"fmt"
	"slices"

	"fleet/node/lib/textlist"
	"fleet/node/spec/patchspec"
	"fleet/node/system/patchscan"
)

// loadReference selects the entry of Like for this host. If that fails, nothing is selected.
func (w *worker) loadReference(ctx context.Context) error {
	if len(w.o.Like) == 0 {
		return nil
	}

	w.like = new(patchspec.Reference)
	packages, err := w.m.Installed(ctx)
	if err != nil {
		return err
	}

	like, err := patchspec.ParseReference(w.o.Like, patchspec.PlatformOf(w.product, patchspec.PackageLines(packages)))
	if err != nil {
		return err
	}
	w.like = like
	w.r.Like = like.Hosts
	return nil
}

// compareWithReference makes a version that cannot be installed a failure, and notes the
// packages that stay different. It adds the reference's newer versions to f.Updates.
func (w *worker) compareWithReference(f *patchscan.Found) {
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

		offered := slices.ContainsFunc(f.Updates[id], func(u patchscan.Update) bool { return u.SameVersion(want) })
		switch order := f.Compare(want.Version, p.Version); {
		case order < 0:
			newer = append(newer, id)
		case order > 0 && !offered:
			f.Updates[id] = append(f.Updates[id], patchscan.Update{Target: want, Hold: patchspec.UnavailableReason})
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
			w.like.Hosts, textlist.Abbreviate(gone))
	}
	if len(newer) > 0 {
		w.note("newer than on %s, and not downgraded: %s", w.like.Hosts, textlist.Abbreviate(newer))
	}
	if len(unknown) > 0 {
		w.note("not installed on %s, so not selected for an update: %s", w.like.Hosts, textlist.Abbreviate(unknown))
	}
}
