package pkgmanager

// A vendor can save an advisory again without changing it, and Rocky Linux does so for two weeks. It
// can also add a package to an old advisory. Both only move the advisory's "updated" date, so this file
// tells them apart by when each package was built.

import (
	"context"
	"slices"
	"strings"
	"time"

	"fleet/node/spec/patchspec"
	"fleet/node/system/patchscan"
)

// rebuildTime is how long after an advisory's issue date its original packages may have been built.
// A distribution that rebuilds another keeps the date of the upstream advisory.
const rebuildTime = 3 * 24 * time.Hour

// dateOriginalFixes clears Revised on the missing fixes that were part of their advisory from the start.
func (d *dnf) dateOriginalFixes(ctx context.Context, f *patchscan.Found) error {
	revised := map[patchspec.Target][]*patchscan.Fix{}
	var names []string
	for id, updates := range f.Updates {
		for _, u := range updates {
			for i := range f.Fixes[id] {
				fix := &f.Fixes[id][i]
				if !fix.Revised.IsZero() && fix.Name == u.Name && fix.Version == u.Version {
					revised[u.Target] = append(revised[u.Target], fix)
					names = append(names, u.Name)
				}
			}
		}
	}
	if len(names) == 0 {
		return nil
	}

	slices.Sort(names)
	builtAt, err := d.buildTimes(ctx, slices.Compact(names))
	if err != nil {
		return err
	}

	for target, fixes := range revised {
		built := builtAt[target]
		for _, fix := range fixes {
			if built.IsZero() || built.After(fix.Released.Add(rebuildTime)) {
				continue
			}
			if built.After(fix.Released) {
				fix.Released = built
			}
			fix.Revised = time.Time{}
		}
	}
	return nil
}

// buildTimes returns when the available versions of some packages were built, or zero if that is unknown.
func (d *dnf) buildTimes(ctx context.Context, names []string) (map[patchspec.Target]time.Time, error) {
	const format = "%{name} %{arch} %{epoch}:%{version}-%{release} %{buildtime}\n"
	out, err := d.query(ctx, append([]string{"repoquery", "--queryformat=" + format}, names...)...)
	if err != nil {
		return nil, err
	}

	times := map[patchspec.Target]time.Time{}
	for line := range strings.Lines(out) {
		// The time is either a Unix time, or a date and a time of day.
		if words := strings.SplitN(strings.TrimSpace(line), " ", 4); len(words) == 4 {
			times[rpmTarget(words[0], words[1], words[2])] = advisoryDate{words[3]}.time()
		}
	}
	return times, nil
}
