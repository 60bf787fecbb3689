package pkgexport

// An export carries the installed versions that its packages replace, so that a host can undo an
// installation. Earlier snapshots are not enough: they lack a package that has had no update yet.
// Repositories drop old versions, so one that is unavailable is only a warning.

import (
	"slices"

	"fleet/node/lib/textlist"
	"fleet/node/spec/exportspec"
	"fleet/node/spec/patchspec"
	"fleet/node/system/patchscan"
)

// replacedVersions returns the installed versions of a host that an update, or any other of the
// wanted versions, would replace.
func replacedVersions(host *patchscan.Found, wanted map[patchspec.Target]bool) (replaced []patchspec.Target) {
	wantedByName := map[string][]patchspec.Target{}
	for t := range wanted {
		wantedByName[t.Name] = append(wantedByName[t.Name], t)
	}

	for _, p := range host.Newest() {
		hasUpdate := len(host.Updates[p.ID()]) > 0
		if hasUpdate || slices.ContainsFunc(wantedByName[p.Name], p.SamePackage) {
			replaced = append(replaced, p.Target)
		}
	}
	return replaced
}

// noteIrreversible warns of the replaced versions that are neither in this export nor in a
// snapshot of the receiving fleet.
func (x *Export) noteIrreversible(product string, replaced, exported map[patchspec.Target]bool) {
	inFleet := map[string]bool{}
	for _, held := range x.Request.Have {
		for _, e := range held.Files {
			inFleet[e.Name] = true
		}
	}

	var unavailable []string
	for t := range replaced {
		if !exported[t] && !inFleet[exportspec.PackagePrefix+t.Line()] {
			unavailable = append(unavailable, t.Line())
		}
	}
	if len(unavailable) == 0 {
		return
	}

	x.note("%s: the repositories no longer supply %s; an undo needs that from an earlier snapshot or the host's cache",
		product, textlist.Abbreviate(unavailable))
}
