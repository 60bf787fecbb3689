// Package upgradecheck lists the standing work that an upgrade will stop.
//
// A new feature level can deny work that the voters accept today. They cannot predict that, because
// they do not know the new rules. The client of the new release does, so it reads the stored work
// with operations that the previous release serves, and applies the checks of its own release.
package upgradecheck

import (
	"context"
	"slices"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/node/trust/ops"
	"fleet/raftfsm/entry"
)

// A Report is the result of Run. Nothing will stop only if Stops and NotChecked are empty.
type Report struct {
	Stops []Stop `json:"Stops,omitempty"`

	// Blocks lists what would give someone more access. The upgrade must not start before it is fixed.
	Blocks []Stop `json:"Blocks,omitempty"`

	// Changes lists the work that will have another effect.
	Changes []Stop `json:"Changes,omitempty"`

	// Unsafe lists the work that keeps a setting that new work no longer gets by default.
	Unsafe []Stop `json:"Unsafe,omitempty"`

	// Each Message names the work that was not checked, followed by a colon and the reason.
	NotChecked []fleet.Warning `json:"NotChecked,omitempty"`
}

// A Stop is work that the new release will deny.
type Stop struct {
	Type   string `json:"Type"` // such as "window" or "role"
	Name   string `json:"Name"`
	Reason string `json:"Reason"`
	Remedy string `json:"Remedy"`
}

// A rule adds to a report the work that its feature level denies or changes, and the work that it
// cannot judge. It makes the same check as the voters do from that level on.
type rule struct {
	level uint32
	check func(ctx context.Context, api *client.Client, r *Report) error
}

// rules has the rules of the levels above entry.MinLevel, because no upgrade starts below that.
var rules = []rule{
	{entry.Level9, checkRollingTasks},
	{entry.Level9, checkLinkTargets},
	{entry.Level9, checkCodeParameters},
	{entry.Level9, checkOutputUploads},
	{entry.Level9, checkPlainParameters},
	{entry.Level9, checkWindowVariables},
	{entry.Level9, checkAssociationVariables},
	{entry.Level9, checkOfflineMembers},
	{entry.Level9, checkWindowTurns},
}

// allWork is the subject of a gap that is not about one definition.
const allWork = "standing work"

const useNewBinary = "run this command with the new release as the client"

// Run reports what stops when the fleet reaches a feature level, which is 0 if it is unknown. An
// upgrade must work without this check, so a failure is part of the report.
func Run(ctx context.Context, api *client.Client, level uint32) Report {
	return run(ctx, api, level, rules)
}

func run(ctx context.Context, api *client.Client, level uint32, rules []rule) (r Report) {
	switch {
	case level == 0:
		r.addGap(allWork, "this client cannot run the binary, and assumes that it is of the client's own release",
			"if it is newer, "+useNewBinary)
		level = entry.MaxLevel
	case level > entry.MaxLevel:
		r.addGap(allWork, "this client is older than the binary, and does not know all of its rules", useNewBinary)
	}

	if err := r.applyRules(ctx, api, level, rules); err != nil {
		r.addGap(allWork, err.Error(), fleet.HintOf(err))
	}
	return r
}

// applyRules applies the rules that are above the fleet's feature level, up to level.
func (r *Report) applyRules(ctx context.Context, api *client.Client, level uint32, rules []rule) error {
	var caller fleet.GetCallerIdentityResult
	if err := ops.GetCallerIdentity.Call(ctx, api, fleet.GetCallerIdentityRequest{}, &caller); err != nil {
		return err
	}

	upcoming := slices.DeleteFunc(slices.Clone(rules), func(one rule) bool {
		return one.level <= caller.FeatureLevel || one.level > level
	})
	if len(upcoming) == 0 {
		return nil
	}

	// The voters leave out of a listing what the caller may not read, without an error.
	may := policy.Of(&fleet.Operator{Name: caller.Operator, May: caller.May, Held: caller.Roles})
	if !may.Allows(policy.Request{Operation: policy.ReadFleet}) {
		return fleet.Errorf(fleet.Denied, "you may not read all roles and definitions").
			WithHint("ask an operator with the role viewer to run this command with --dry-run")
	}

	for _, one := range upcoming {
		if err := one.check(ctx, api, r); err != nil {
			r.addGap(allWork, err.Error(), fleet.HintOf(err))
		}
	}
	return nil
}

// Refusal returns the error for an upgrade that must not start, or nil.
func (r *Report) Refusal() error {
	if len(r.Blocks) == 0 {
		return nil
	}
	first := r.Blocks[0]
	return fleet.Errorf(fleet.Conflict, "the upgrade would widen %s %s: %s", first.Type, first.Name, first.Reason).
		WithHint("%s; then repeat this command", first.Remedy)
}

// addGap records what was not checked, unless that is already listed.
func (r *Report) addGap(what, reason, remedy string) {
	gap := fleet.Warning{Message: what + ": " + reason, Remedy: remedy}
	if !slices.Contains(r.NotChecked, gap) {
		r.NotChecked = append(r.NotChecked, gap)
	}
}
