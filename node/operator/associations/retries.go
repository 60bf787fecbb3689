package associations

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
)

// RetryWarnings names the associations for which a change of these parameters starts a failed
// rollout again. Call it before the change. It returns nothing if the caller cannot read associations.
func RetryWarnings(ctx context.Context, api *client.Client, parameters []string) (warnings []fleet.Warning) {
	return ImpactOfValues(ctx, api, parameters).Retries
}

// ValueImpact is what new values of some parameters do to the associations that refer to them. It is
// empty if the caller cannot read associations.
type ValueImpact struct {
	Retries []fleet.Warning // for each failed rollout that starts again
	Repeats []string        // the associations that run again, although their schedule is once or boot
}

// ImpactOfValues returns the impact of changing plaintext parameters. Call it before the change.
func ImpactOfValues(ctx context.Context, api *client.Client, parameters []string) ValueImpact {
	const passesFailedValues = false
	return valueImpact(ctx, api, parameters, passesFailedValues)
}

// ImpactOfSecrets is ImpactOfValues for secrets, which wait for a failed version, but not for another
// parameter's failed value.
func ImpactOfSecrets(ctx context.Context, api *client.Client, secrets []string) ValueImpact {
	const passesFailedValues = true
	return valueImpact(ctx, api, secrets, passesFailedValues)
}

// valueImpact returns the impact of new values. passesFailedValues is whether they get a rollout of their own.
func valueImpact(ctx context.Context, api *client.Client, parameters []string, passesFailedValues bool) (impact ValueImpact) {
	all, err := List(ctx, api)
	if err != nil {
		return impact
	}

	isChanged := func(use string) bool {
		name, _, _ := strings.Cut(use, ":")
		return slices.Contains(parameters, name)
	}
	for i := range all {
		v := &all[i]
		if v.Paused || v.Rollout == nil || !slices.ContainsFunc(v.Rollout.Uses, isChanged) {
			continue
		}
		if v.Schedule == fleet.ScheduleOnce || v.Schedule == fleet.ScheduleBoot {
			impact.Repeats = append(impact.Repeats, v.Name)
		}
		if Busy(v) || v.Rollout.Activated {
			continue
		}

		// A new value for the parameter that failed is probably the fix, and needs no warning.
		causes := slices.DeleteFunc(Unapplied(ctx, api, v), isChanged)
		if v.ActiveVersion != 0 && v.Version != v.ActiveVersion {
			causes = []string{fmt.Sprintf("its version %d", v.Version)}
		} else if len(causes) == 0 || (v.ActiveVersion != 0 && passesFailedValues) {
			continue
		}

		impact.Retries = append(impact.Retries, fleet.Warning{
			Message: fmt.Sprintf("association %s failed to roll out %s, and now tries that again; its hosts get the new value only if it passes",
				v.Name, strings.Join(causes, ", ")),
			Remedy: "revert or fix the failed change; see it with: fleet state show " + v.Name,
		})
	}
	return impact
}
