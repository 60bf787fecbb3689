package console

import (
	"context"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/access"
	"fleet/node/operator/standing"
)

// Ending someone's access, and the previews of that.

func previewRemoval(ctx context.Context, c *caller, req definitionName) (outcome, error) {
	name := fleet.OperatorName(req.Name)

	// A rehearsal is a dry run, which shows whether the voters would accept the removal. Its list of
	// side effects omits paused work, so it is discarded, and a full list is built below.
	var dryRun outcome
	_, err := standing.Rehearse(ctx, c.api, func(ctx context.Context) (err error) {
		dryRun, err = removeOperator(ctx, c, req)
		return err
	})
	if err != nil {
		return outcome{}, err
	}

	dependents, err := access.Dependents(ctx, c.api, name)
	if err != nil {
		return outcome{}, err
	}
	direct := operator.Map(dependents, func(d access.Dependent) fleet.Dependent { return d.Dependent })
	indirect, err := standing.IndirectEffects(ctx, c.api, []fleet.OperatorName{name}, direct)
	if err != nil {
		return outcome{}, err
	}

	stopped := operator.Map(dependents, func(d access.Dependent) fleet.Consequence {
		w := d.Warning()
		return fleet.Consequence{Type: d.Type, Effect: fleet.EffectStops, Message: w.Message, Remedy: w.Remedy}
	})
	o := revocationOutcome(slices.Concat(stopped, indirect))
	o.Warnings = append(o.Warnings, dryRun.Warnings...)
	return o, nil
}

func removeOperator(ctx context.Context, c *caller, req definitionName) (o outcome, _ error) {
	names := []fleet.OperatorName{fleet.OperatorName(req.Name)}
	warnOfOpenCommands := func(removed fleet.OperatorName) {
		o.Warnings = access.OpenCommands(ctx, c.api, removed)
	}
	err := access.Remove(ctx, c.api, names, o.note, warnOfOpenCommands)
	return o, err
}

func revokeLease(ctx context.Context, c *caller, req definitionName) (o outcome, _ error) {
	if req.Name == "" { // it would match every lease
		return o, operator.Usagef("a name is required")
	}
	err := access.RevokeLease(ctx, c.api, req.Name, o.note)
	return o, err
}

func previewRevocation(ctx context.Context, c *caller, req definitionName) (outcome, error) {
	var dryRun outcome
	consequences, err := standing.ConsequencesOf(ctx, c.api, func(ctx context.Context) (err error) {
		dryRun, err = revokeLease(ctx, c, req)
		return err
	})

	o := revocationOutcome(consequences)
	o.Warnings = append(o.Warnings, dryRun.Warnings...)
	return o, err
}

// expectedToEnd has the types of consequence that are the purpose of a revocation.
var expectedToEnd = []struct{ typ, noun string }{
	{"login", "login"},
	{"lease", "temporary credential"},
	{"activation", "join token"},
	{"session", "session"},
}

// revocationOutcome counts what is meant to end, so that the warnings have only what the user
// may not expect, such as a window that stops.
func revocationOutcome(all []fleet.Consequence) (o outcome) {
	var counts, details []string
	for _, expected := range expectedToEnd {
		ends := func(c fleet.Consequence) bool {
			return c.Type == expected.typ && (c.Effect == fleet.EffectEnds || c.Effect == fleet.EffectStops)
		}

		before := len(details)
		for _, c := range all {
			if ends(c) {
				details = append(details, c.Message)
			}
		}
		if n := len(details) - before; n > 0 {
			counts = append(counts, operator.Count(n, expected.noun))
		}
		all = slices.DeleteFunc(all, ends)
	}

	if len(counts) > 0 {
		o.Ends = &endings{Summary: strings.Join(counts, ", "), Details: details}
	}
	o.Warnings = standing.SideEffects(all)
	return o
}

// endings is what a revocation is meant to end.
type endings struct {
	Summary string // such as "1 login, 2 sessions"
	Details []string
}
