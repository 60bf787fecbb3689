package patch

// An operator can patch hosts "like" others, such as production like staging. Order.Like then has the
// package versions of those reference hosts, for each platform, and this host updates its packages
// to exactly those versions. The baseline still decides compliance, and what is rejected.

import (
	"context"
	"fmt"
	"slices"

	"fleet/node/lib/textlist"
	"fleet/node/spec/patchspec"
	"fleet/node/system/patchscan"
)

// loadReference sets w.like to the entry of Order.Like for this host's platform.
func (w *worker) loadReference(ctx context.Context) error {
	if len(w.order.Like) == 0 {
		return nil
	}

	// If a step below fails, this empty reference selects no updates. With nil, the baseline would select them.
	w.like = new(patchspec.Reference)
	packages, err := w.manager.Installed(ctx)
	if err != nil {
		return err
	}

	platform := patchspec.PlatformOf(w.product, patchspec.PackageLines(packages))
	like, err := patchspec.ParseReference(w.order.Like, platform)
	if err != nil {
		return err
	}
	w.like = like
	w.report.Like = like.Hosts
	return nil
}

// compareWithReference makes a version that cannot be installed a failure, and notes the
// packages that stay different. It adds the reference's newer versions to f.Updates.
func (w *worker) compareWithReference(f *patchscan.Found) {
	f.Like = w.like
	if w.like == nil || len(w.like.Versions) == 0 {
		return
	}

	// The package manager installs some versions only on request. One that the reference hosts
	// have counts as requested.
	for _, u := range f.OnRequest {
		if want, ok := w.like.Of(u.Target); ok && u.SameVersion(want) {
			f.Updates[u.ID()] = append(f.Updates[u.ID()], u)
		}
	}

	var (
		newer   []string // packages that are newer here than on the reference hosts
		unknown []string // packages that have an update, but are not on the reference hosts
		gone    []string // packages whose reference version is no longer offered
	)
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
			if !p.Held { // a held package would not be updated anyway
				gone = append(gone, id)
				w.failures[id] = fmt.Sprintf("no source or peer offers %s, the version on %s", want.Version, w.like.Hosts)
			}
		}
	}

	if w.found != nil { // this is a rescan, and the first scan has made these notes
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
