// Package upgradecheck lists the standing work that an upgrade will stop.
//
// A new feature level can deny work that the voters accept today. They cannot predict that, because
// they do not know the new rules. The client of the new release does, so it reads the stored work
// with operations that released voters serve, and applies the checks of its own release.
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

// A Report is the result of Run. Nothing will stop only if all of its lists are empty.
type Report struct {
	Stops []Stop `json:"Stops,omitempty"`

	// Changes lists the work that will have another effect, and that older hosts will reject.
	Changes []Stop `json:"Changes,omitempty"`

	// Each Message names the work that was not checked, followed by a colon and the reason.
	NotChecked []fleet.Warning `json:"NotChecked,omitempty"`
}

// A Stop is work that the new release will deny.
type Stop struct {
	Type   string `json:"Type"` // "window", "association" or "runbook"
	Name   string `json:"Name"`
	Reason string `json:"Reason"`
	Remedy string `json:"Remedy"`
}

// allWork is the subject of a gap that is not about one definition.
const allWork = "standing work"

const useNewBinary = "run this command with the new release as the client"

// Run reports what stops when the fleet reaches a feature level, which is 0 if it is unknown. An
// upgrade must work without this check, so a failure is part of the report.
func Run(ctx context.Context, api *client.Client, level uint32) (r Report) {
	switch {
	case level == 0:
		r.addGap(allWork, "this client cannot run the binary, and assumes that it is of the client's own release",
			"if it is newer, "+useNewBinary)
		level = entry.MaxLevel
	case level > entry.MaxLevel:
		r.addGap(allWork, "this client is older than the binary, and does not know all of its rules", useNewBinary)
	}

	if err := r.applyRules(ctx, api, level); err != nil {
		r.addGap(allWork, err.Error(), fleet.HintOf(err))
	}
	return r
}

// applyRules applies the rules that are above the fleet's feature level, up to level.
func (r *Report) applyRules(ctx context.Context, api *client.Client, level uint32) error {
	var caller fleet.GetCallerIdentityResult
	if err := ops.GetCallerIdentity.Call(ctx, api, fleet.GetCallerIdentityRequest{}, &caller); err != nil {
		return err
	}
	current, err := currentLevel(ctx, api, &caller)
	if err != nil {
		return err
	}

	upcoming := slices.DeleteFunc(slices.Clone(rules), func(one rule) bool { return one.level <= current || one.level > level })
	if len(upcoming) == 0 || current < entry.Level5 { // below that, there is no such work
		return nil
	}

	// The voters leave out of a listing what the caller may not read, without an error.
	may := policy.Of(&fleet.Operator{Name: caller.Operator, May: caller.May, Held: caller.Roles})
	if !may.Allows(policy.Request{Operation: policy.ReadFleet}) {
		return fleet.Errorf(fleet.Denied, "you may not read all roles and definitions").
			WithHint("ask an operator with the role viewer to run this command with --dry-run")
	}

	work, err := readStandingWork(ctx, api, r)
	if err != nil {
		return err
	}
	for _, one := range upcoming {
		one.check(work, r)
	}
	return nil
}

// currentLevel returns the fleet's feature level.
func currentLevel(ctx context.Context, api *client.Client, caller *fleet.GetCallerIdentityResult) (uint32, error) {
	if caller.FeatureLevel != 0 {
		return caller.FeatureLevel, nil
	}

	// Voters before 0.5.0 have it only in their status.
	var status fleet.GetStatusResult
	err := ops.GetStatus.Call(ctx, api, fleet.GetStatusRequest{}, &status)
	return status.FeatureLevel, err
}

// addGap records what was not checked, unless that is already listed.
func (r *Report) addGap(what, reason, remedy string) {
	gap := fleet.Warning{Message: what + ": " + reason, Remedy: remedy}
	if !slices.Contains(r.NotChecked, gap) {
		r.NotChecked = append(r.NotChecked, gap)
	}
}

// addStop records the denial of a command, unless that is already listed.
func (r *Report) addStop(c *command, denial error, remedy string) {
	stop := Stop{Type: c.noun, Name: c.name, Reason: c.explain(denial), Remedy: remedy}
	if !slices.Contains(r.Stops, stop) {
		r.Stops = append(r.Stops, stop)
	}
}

// addChange records that a command will have another effect, unless that is already listed.
func (r *Report) addChange(c *command, difference error, remedy string) {
	change := Stop{Type: c.noun, Name: c.name, Reason: c.explain(difference), Remedy: remedy}
	if !slices.Contains(r.Changes, change) {
		r.Changes = append(r.Changes, change)
	}
}

// addUnchecked records that err prevents the check of a command.
func (r *Report) addUnchecked(c *command, err error) {
	r.addGap(c.noun+" "+c.name, c.explain(err), "after the upgrade, check it with: fleet coverage")
}
