package access

// Warnings about access that ends sooner or later than its holder expects.

import (
	"context"
	"fmt"
	"slices"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/spec/policy"
	"fleet/node/trust/ops"
	"fleet/raftfsm/entry"
)

// Uncapped warns about operators who keep a role for longer than its MaxDuration. That limit applies
// to leases and logins, but not to an operator's own key. An empty role or name matches all.
// The warnings are only advice, so what cannot be read is skipped.
func Uncapped(ctx context.Context, api *client.Client, role string, name fleet.OperatorName) (warnings []fleet.Warning) {
	// The list omits roles that only a newer release can decode. Name them if all roles were requested.
	ctx, omissions := operator.WithOmissions(ctx)
	roles, _ := Roles(ctx, api)
	if role == "" {
		warnings = omissions.Warnings()
	}

	for _, r := range roles {
		if role != "" && r.Name != role {
			continue
		}

		// A role with approvers gives a key no standing access.
		if r.MaxDuration != "" && r.Approvers == nil {
			warnings = append(warnings, uncappedHolderWarnings(ctx, api, r, name)...)
		}
	}
	return warnings
}

// uncappedHolderWarnings is Uncapped for one role that has a MaxDuration.
func uncappedHolderWarnings(ctx context.Context, api *client.Client, role *Role, name fleet.OperatorName) (warnings []fleet.Warning) {
	all, _ := Operators(ctx, api) // never nil, even after an error
	for _, o := range all.Operators {
		if name != "" && o.Name != name {
			continue
		}
		if o.Service || !slices.Contains(o.Roles, role.Name) {
			continue
		}

		neverExpires := o.Until == 0
		timeLeft := time.Unix(0, o.Until.Nanos()).Sub(api.Time())
		if neverExpires || timeLeft > policy.MaxDuration(role.RoleTerms) {
			warnings = append(warnings, fleet.Warning{
				Message: fmt.Sprintf("role %s limits leases and logins to %s, but not the key of operator %s",
					role.Name, role.MaxDuration, o.Name),
				Remedy: "give the role approvers, or issue a lease instead: fleet lease create",
			})
		}
	}
	return warnings
}

// DroppedLimits warns if the new version of a role lacks a limit that the old one had.
func DroppedLimits(name string, before, after *fleet.AccessRole) (warnings []fleet.Warning) {
	warn := func(what string) {
		warnings = append(warnings, fleet.Warning{Message: fmt.Sprintf("role %s: this change removes %s", name, what)})
	}

	if before.MaxDuration != "" && after.MaxDuration == "" {
		warn("its maximum duration of " + before.MaxDuration)
	}
	if before.KillAtExpiry && !after.KillAtExpiry {
		warn("KillAtExpiry")
	}
	if limitsTunnels(before) && !limitsTunnels(after) {
		warn("its limit to tunnels")
	}

	oldGrants, newGrants := grantsOfRole(name, before), grantsOfRole(name, after)
	excludedRoot := len(oldGrants) > 0 && !slices.ContainsFunc(oldGrants, grantsRoot)
	if excludedRoot && slices.ContainsFunc(newGrants, grantsRoot) {
		warn("its limit to some accounts, so it allows root")
	}
	return warnings
}

func limitsTunnels(role *fleet.AccessRole) bool {
	return slices.ContainsFunc(role.Rules, func(rule fleet.AccessRule) bool { return len(rule.Tunnels) > 0 })
}

// grantsOfRole returns the access to hosts of an operator who holds only this role.
func grantsOfRole(name string, role *fleet.AccessRole) []policy.Grant {
	holder := &fleet.Operator{Roles: []string{name}, Held: []fleet.HeldRole{{Name: name, Rules: role.Rules}}}
	return policy.Of(holder).Grants()
}

// grantsRoot reports whether a grant includes root. One that lists no accounts includes all.
func grantsRoot(g policy.Grant) bool {
	return len(g.Accounts) == 0 || slices.Contains(g.Accounts, "root")
}

// unknownLength is how long work is assumed to take if it has not succeeded before.
const unknownLength = time.Hour

// Outlives warns if the caller's access may expire during work that they are about to start. With
// the name of a runbook, it judges by earlier runs. It is best effort.
func Outlives(ctx context.Context, api *client.Client, runbook string, now time.Time) []fleet.Warning {
	var who fleet.GetCallerIdentityResult
	err := ops.GetCallerIdentity.Call(ctx, api, fleet.GetCallerIdentityRequest{}, &who)
	if err != nil || who.Until == 0 {
		return nil
	}

	killsAtExpiry := policy.KillsAtExpiry(&fleet.Operator{Held: who.Roles})
	if runbook == "" && !killsAtExpiry && who.FeatureLevel >= entry.Level9 {
		return nil // a patch installation that has begun continues
	}

	need := unknownLength
	what := "the rollout starts no further hosts"
	remedy := "use a window that a service account owns: fleet window put NAME --owner SERVICE-ACCOUNT"
	if runbook != "" {
		what = "the run stops and cleans up"
		remedy = "let a service account own the runbook: fleet runbook put " + runbook + " --owner SERVICE-ACCOUNT"
		if killsAtExpiry {
			what = "the run stops without its cleanup steps"
		}
		if longest := longestRun(ctx, api, runbook); longest > 0 {
			need = 2*longest + time.Minute // leave a margin for a slower run
		}
	}

	left := time.Unix(0, who.Until.Nanos()).Sub(now)
	if left > need {
		return nil
	}

	if who.Login != nil {
		remedy = "log in again before then (fleet login --sso), or " + remedy
	}
	message := fmt.Sprintf("your access expires in %s; if it has not finished by then, %s", operator.Duration(left), what)
	return []fleet.Warning{{Message: message, Remedy: remedy}}
}

// longestRun returns the duration of a runbook's longest recent successful run. It is 0 only if there is none.
func longestRun(ctx context.Context, api *client.Client, runbook string) (longest time.Duration) {
	const recentRuns = 20
	runs, _ := api.Executions(ctx, fleet.DescribeExecutionsRequest{Type: fleet.RunbookType, Name: runbook}, recentRuns)
	for i := range runs {
		if r := &runs[i]; r.Status == fleet.ExecutionSuccess {
			took := time.Duration(r.Ended.Nanos() - r.Started.Nanos())
			longest = max(longest, took, time.Nanosecond) // an instant run must not look like none
		}
	}
	return longest
}

// OwnRuns returns the unfinished runs and rollouts that need the caller's permissions.
func OwnRuns(ctx context.Context, api *client.Client) ([]fleet.Dependent, error) {
	var found fleet.DescribeDependentsResult
	err := ops.DescribeDependents.Call(ctx, api, fleet.DescribeDependentsRequest{}, &found)
	isOther := func(d fleet.Dependent) bool { return d.Type != typeRun && d.Type != "rollout" }
	return slices.DeleteFunc(found.Dependents, isOther), err
}
