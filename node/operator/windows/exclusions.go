package windows

import (
	"context"
	"slices"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/targets"
	"fleet/node/spec/window"
)

// CheckExclusions returns an error if the file of a window excludes a label that no host has.
// stored is the content that it would replace, if any.
func CheckExclusions(ctx context.Context, api *client.Client, w *fleet.Window, stored []byte) error {
	old, err := window.Parse(stored)
	if err != nil {
		old = new(fleet.Window)
	}
	return CheckNewExclusions(ctx, api, w, old)
}

// CheckNewExclusions is CheckExclusions for a parsed window. The exclusions of old pass, because they
// outlive the hosts that they matched, and their stored form does not say whether they must match.
func CheckNewExclusions(ctx context.Context, api *client.Client, w, old *fleet.Window) error {
	var stored, added []fleet.LabelFilter
	for _, t := range allTargets(old) {
		stored = append(stored, t.Without...)
	}
	for _, t := range allTargets(w) {
		added = append(added, t.MustMatch...)
	}

	added = slices.DeleteFunc(added, func(f fleet.LabelFilter) bool {
		return slices.ContainsFunc(stored, func(s fleet.LabelFilter) bool { return s.Key == f.Key && slices.Equal(s.Values, f.Values) })
	})
	return window.InField("Labels", targets.CheckExcludedLabels(ctx, api, added))
}

// allTargets returns the targets of a window and of its tasks.
func allTargets(w *fleet.Window) []fleet.WindowTarget {
	all := slices.Clone(w.Targets)
	for i := range w.Tasks {
		all = append(all, w.Tasks[i].Targets...)
		for _, hosts := range window.OtherHosts(&w.Tasks[i]) {
			all = append(all, *hosts)
		}
	}
	return all
}
