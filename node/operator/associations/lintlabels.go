package associations

// This file warns about labels that select no hosts, such as env=prdo for env=prod. Such a target is
// valid, so the mistake would otherwise go unnoticed.

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/operator/definitions"
	"fleet/node/operator/targets"
)

// Labels warns about the targets of a window or rollout whose labels match no host.
func (l *Linter) Labels(what string, w *fleet.Window, file definitions.File) (warnings []fleet.Warning) {
	nodes, err := l.nodes()
	if err != nil {
		return nil
	}

	all := slices.Clone(w.Targets)
	for _, t := range w.Tasks {
		all = append(all, t.Targets...)
		if t.CanaryHosts != nil {
			all = append(all, *t.CanaryHosts)
		}
	}

	for _, t := range all {
		warnings = append(warnings, unmatchedLabelWarnings(what, t.Labels, nodes, file)...)
	}
	if l.api.Limited() {
		for i := range warnings {
			warnings[i].Message += ", among those that your roles let you see"
		}
	}
	return warnings
}

// unmatchedLabelWarnings warns about each label of a target that no host has. If each one exists, it warns
// if no host has them all.
func unmatchedLabelWarnings(what string, labels []fleet.LabelFilter, nodes []fleet.NodeView, file definitions.File) (warnings []fleet.Warning) {
	const list = "list hosts and their labels with: fleet node ls"

	for _, f := range labels {
		for _, one := range filterPerValue(f) { // one mistyped value of several leaves hosts out too
			if anyHostMatches(nodes, one) {
				continue
			}
			words := append([]string{f.Key}, one.Values...)
			warnings = append(warnings, fleet.Warning{
				Message: fmt.Sprintf("%s%s: no host has the label %s", file.At(words...), what, strings.Join(words, "=")),
				Remedy:  cmp.Or(targets.SuggestLabelAmong(nodes, one), list),
			})
		}
	}

	if len(warnings) == 0 && len(labels) > 1 && !anyHostMatches(nodes, labels...) {
		message := file.At(labels[0].Key) + what + ": no host has all of these labels"
		return []fleet.Warning{{Message: message, Remedy: list}}
	}
	return warnings
}

// anyHostMatches reports whether at least one host matches all the filters.
func anyHostMatches(nodes []fleet.NodeView, filters ...fleet.LabelFilter) bool {
	return slices.ContainsFunc(nodes, func(n fleet.NodeView) bool { return fleet.HasLabels(n.Labels, filters) })
}

// filterPerValue splits a filter into one for each value. A filter without values stays as it is.
func filterPerValue(f fleet.LabelFilter) (filters []fleet.LabelFilter) {
	if len(f.Values) == 0 {
		return []fleet.LabelFilter{f}
	}
	for _, value := range f.Values {
		filters = append(filters, fleet.LabelFilter{Key: f.Key, Values: []string{value}})
	}
	return filters
}
