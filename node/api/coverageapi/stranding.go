package coverageapi

// A host that a failed change has left drained returns to service in its association's next run. This
// file warns of changes after which there is no such run.

import (
	"context"
	"fmt"
	"slices"

	"fleet/node/api/scope"
	"fleet/node/command/engine"
	"fleet/node/feature/coverage"
	"fleet/node/fleet"
	"fleet/node/spec/definition"
	"fleet/node/spec/nodeset"
)

// strandingEffects names the drained hosts of the associations that some consequences affect.
func (h *Handlers) strandingEffects(ctx context.Context, sc *scope.Scope, consequences []fleet.Consequence,
	proposed *coverage.Survey) (effects []fleet.Consequence, _ error) {
	noun := definition.Of(fleet.AssociationType).Noun

	examined := map[string]bool{scope.HiddenName: true}
	for _, c := range consequences {
		if c.Type != noun || c.Effect == fleet.EffectWarns || examined[c.Name] {
			continue
		}
		examined[c.Name] = true

		drained, err := h.Drained(ctx, sc, c.Name)
		if err != nil {
			return nil, err
		}

		var work *coverage.Work // nil if the association is removed
		if i := slices.IndexFunc(proposed.Work, func(w *coverage.Work) bool { return w.Noun == noun && w.Name == c.Name }); i >= 0 {
			work = proposed.Work[i]
		}
		if hosts := hostsLeftBehind(drained, work, proposed); hosts != "" {
			effects = append(effects, strandingEffect(c, hosts))
		}
	}
	return effects, nil
}

// hostsLeftBehind names those of some hosts on which work no longer runs.
func hostsLeftBehind(hosts []*fleet.Node, work *coverage.Work, proposed *coverage.Survey) string {
	var names []string
	for _, before := range hosts {
		n := proposed.Node(before.ID)
		if n != nil && (work == nil || work.Stopped != "" || work.Parts.Reach(n) != engine.Covered) {
			names = append(names, n.Name)
		}
	}
	return nodeset.Fold(names)
}

func strandingEffect(of fleet.Consequence, hosts string) fleet.Consequence {
	remedy := "repair it and run: fleet node release " + hosts
	message := fmt.Sprintf("this change leaves %.500s drained by association %s", hosts, of.Name)
	return fleet.Consequence{Type: of.Type, Name: of.Name, Effect: fleet.EffectWarns, Message: message, Remedy: remedy}
}
