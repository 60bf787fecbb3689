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
	"fleet/node/spec/association"
	"fleet/node/spec/definition"
	"fleet/node/spec/nodeset"
	"fleet/raftfsm/state"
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
			effects = append(effects, strandingEffect(c, hosts, work != nil))
		}
		if work == nil && isDraining(sc.Store.View, c.Name) {
			effects = append(effects, interruptedDrainEffect(c))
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

func strandingEffect(of fleet.Consequence, hosts string, stillDefined bool) fleet.Consequence {
	remedy := "return it to service by hand, as its after script would"
	if stillDefined {
		remedy = fleet.ReleaseAdvice(of.Name, hosts)
	}
	message := fmt.Sprintf("this change leaves %.500s drained by association %s", hosts, of.Name)
	return fleet.Consequence{Type: of.Type, Name: of.Name, Effect: fleet.EffectWarns, Message: message, Remedy: remedy}
}

// isDraining reports whether an association has a rollout in progress that takes hosts out of service.
func isDraining(v state.View, name string) bool {
	rollout := v.Rollouts(name).Open
	if rollout == nil {
		return false
	}
	a, err := association.Parse(v.DefinedContent(v.SourceOf(&rollout.Execution).Content))
	return err == nil && association.HooksOf(a).Drains()
}

func interruptedDrainEffect(of fleet.Consequence) fleet.Consequence {
	return fleet.Consequence{
		Type:    of.Type,
		Name:    of.Name,
		Effect:  fleet.EffectWarns,
		Message: "association " + of.Name + " is draining hosts for a rollout; after this change, a host on which that fails stays drained, and nothing reports it",
		Remedy:  "wait for the rollout to end; if it is too late, check the hosts of its last command: fleet command ls",
	}
}
