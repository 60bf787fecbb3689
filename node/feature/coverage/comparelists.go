package coverage

// A template can list hosts by label, such as a balancer's backends. An empty list is valid, so the run
// would succeed. This file reports the change that empties one.

import (
	"fmt"
	"slices"
	"strings"

	"fleet/node/command/engine"
	"fleet/node/fleet"
	"fleet/node/lib/hosttemplate"
)

// compareLists reports the lists that are empty after the change, if they had hosts before it, or take
// the place of a list that had.
func (c *comparison) compareLists() {
	after := listsOf(c.changed.Parts)
	if !slices.ContainsFunc(after, isEmpty) {
		return
	}

	before := listsOf(c.old.Parts)
	anyDropped := slices.ContainsFunc(before, func(old hosttemplate.Group) bool {
		return !isEmpty(old) && findList(after, old.Selector) == nil
	})

	for _, list := range after {
		old := findList(before, list.Selector)
		hadHosts := old != nil && !isEmpty(*old)
		replacesOther := old == nil && anyDropped
		if isEmpty(list) && (hadHosts || replacesOther) {
			c.report(fleet.EffectEmpties, "check the labels in its template, and those of the hosts",
				"empties the list %[2]s of %[1]s: no host matches it", callOf(list.Selector))
		}
	}
}

func listsOf(parts engine.Parts) (all []hosttemplate.Group) {
	for _, part := range parts {
		if part.Lists != nil {
			all = append(all, part.Lists()...)
		}
	}
	return all
}

func isEmpty(list hosttemplate.Group) bool { return len(list.Members) == 0 }

func findList(lists []hosttemplate.Group, selector hosttemplate.Selector) *hosttemplate.Group {
	i := slices.IndexFunc(lists, func(list hosttemplate.Group) bool { return slices.Equal(list.Selector, selector) })
	if i < 0 {
		return nil
	}
	return &lists[i]
}

// callOf returns a selector as a template spells it, such as: hosts "role=app".
func callOf(selector hosttemplate.Selector) string {
	words := []string{"hosts"}
	for _, label := range selector {
		words = append(words, fmt.Sprintf("%.80q", label))
	}
	return strings.Join(words, " ")
}
