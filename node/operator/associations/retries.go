package associations

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/trust/ops"
	"fleet/raftfsm/entry"
)

// RetryWarnings names the associations for which a change of these parameters starts a failed
// rollout again. Call it before the change. It returns nothing if the caller cannot read associations.
func RetryWarnings(ctx context.Context, api *client.Client, parameters []string) (warnings []fleet.Warning) {
	return retryWarnings(ctx, api, parameters, func() bool { return false })
}

// SecretRetryWarnings is RetryWarnings for secrets, which wait for a failed version, but not for another
// parameter's failed value.
func SecretRetryWarnings(ctx context.Context, api *client.Client, secrets []string) []fleet.Warning {
	return retryWarnings(ctx, api, secrets, func() bool {
		var who fleet.GetCallerIdentityResult
		err := ops.GetCallerIdentity.Call(ctx, api, fleet.GetCallerIdentityRequest{}, &who)
		return err == nil && who.FeatureLevel >= entry.TrustLevel
	})
}

// retryWarnings calls passesFailedValues to learn whether the parameters get a rollout of their own.
func retryWarnings(ctx context.Context, api *client.Client, parameters []string, passesFailedValues func() bool) (warnings []fleet.Warning) {
	all, err := List(ctx, api)
	if err != nil {
		return nil
	}

	isChanged := func(use string) bool {
		name, _, _ := strings.Cut(use, ":")
		return slices.Contains(parameters, name)
	}
	for i := range all {
		v := &all[i]
		failed := !v.Paused && !Busy(v) && v.Rollout != nil && !v.Rollout.Activated
		if !failed || !slices.ContainsFunc(v.Rollout.Uses, isChanged) {
			continue
		}

		// A new value for the parameter that failed is probably the fix, and needs no warning.
		causes := slices.DeleteFunc(Unapplied(ctx, api, v), isChanged)
		if v.ActiveVersion != 0 && v.Version != v.ActiveVersion {
			causes = []string{fmt.Sprintf("its version %d", v.Version)}
		} else if len(causes) == 0 || (v.ActiveVersion != 0 && passesFailedValues()) {
			continue
		}

		warnings = append(warnings, fleet.Warning{
			Message: fmt.Sprintf("association %s failed to roll out %s, and now tries that again; its hosts get the new value only if it passes",
				v.Name, strings.Join(causes, ", ")),
			Remedy: "revert or fix the failed change; see it with: fleet state show " + v.Name,
		})
	}
	return warnings
}
