package pkgexport

// An export also carries the updates that the baselines reject, because a baseline can change before
// the next export. While it rejects them, no host installs them, so the export is complete without them.
//
// An update that is merely not approved does not count as rejected. A host can approve it because of
// advisories that only its own fleet has.

import (
	"slices"

	"fleet/node/spec/definition"
	"fleet/node/spec/patchspec"
	"fleet/node/system/patchscan"
)

// systemBaselines are the baselines for the operating system of some hosts.
type systemBaselines struct{ stored, predefined []*definition.Baseline }

func (s systemBaselines) all() []*definition.Baseline { return slices.Concat(s.stored, s.predefined) }

// inUse returns those that can apply to a host. A stored default replaces the predefined one.
func (s systemBaselines) inUse() []*definition.Baseline {
	if slices.ContainsFunc(s.stored, func(b *definition.Baseline) bool { return b.Default }) {
		return s.stored
	}
	return s.all()
}

// withoutRejected returns copies of some sets of updates for a host, without those that every baseline
// in use rejects.
func (s systemBaselines) withoutRejected(host *patchscan.Found, sets [][]patchspec.Target) (accepted [][]patchspec.Target) {
	installed := map[string]string{}
	for _, p := range host.Newest() {
		installed[p.ID()] = p.Version
	}

	baselines := s.inUse()
	isRejected := func(t patchspec.Target) bool {
		advisories := host.FixedBy(&patchspec.Step{Name: t.ID(), From: installed[t.ID()], To: t.Version})
		accepts := func(b *definition.Baseline) bool { return !patchspec.MatchesList(b.Rejected, t, advisories) }
		return len(baselines) > 0 && !slices.ContainsFunc(baselines, accepts)
	}
	for _, versions := range sets {
		accepted = append(accepted, slices.DeleteFunc(slices.Clone(versions), isRejected))
	}
	return accepted
}
