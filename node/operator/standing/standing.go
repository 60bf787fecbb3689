// Package standing reads the coverage of standing work, previews changes to it, and silences warnings.
//
// Standing work is stored once and keeps acting on its owner's behalf, such as a maintenance window
// or a parameter grant. Its coverage is the hosts that it reaches. A change elsewhere, such as to
// the owner's roles, can stop that work, or narrow it to fewer hosts.
package standing

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/voters"
	"fleet/node/spec/warning"
	"fleet/node/trust/ops"
)

// Coverage lists standing work. An empty type or name matches all.
func Coverage(ctx context.Context, api *client.Client, typ, name string) ([]fleet.Coverage, error) {
	var result fleet.DescribeCoverageResult
	err := ops.DescribeCoverage.Call(ctx, api, fleet.DescribeCoverageRequest{Type: typ, Name: name}, &result)
	return result.Coverage, err
}

// Remarks returns the coverage warnings to print below a listing of standing work. It omits what
// the listing already shows. Older voters have none.
func Remarks(ctx context.Context, api *client.Client, typ, name string) (warnings []fleet.Warning) {
	all, err := Coverage(ctx, api, typ, name)
	if err != nil && !fleet.UnknownOperation.In(err) {
		return []fleet.Warning{{Message: "cannot check for hosts that are left out: " + err.Error()}}
	}

	for _, c := range all {
		// A listing already reports work that has stopped, unless the cause is in a step.
		if c.Stopped == "" || c.InStep {
			for _, w := range c.Warnings {
				if name == "" || w.Code != warning.NoHosts.Code {
					warnings = append(warnings, w)
				}
			}
		}
		warnings = append(warnings, leftOutWarnings(c)...)
	}
	return warnings
}

// leftOutWarnings describes the hosts that work leaves out. Except for a grant, it returns nothing
// if the work has stopped altogether, or if its own warnings already name those hosts.
func leftOutWarnings(c fleet.Coverage) (warnings []fleet.Warning) {
	namesHosts := func(w fleet.Warning) bool {
		return w.Code == warning.HostsDropped.Code || w.Code == warning.HostsLeftOut.Code || w.Code == warning.SecretNotGranted.Code
	}
	reported := c.Stopped != "" || slices.ContainsFunc(c.Warnings, namesHosts)
	if reported && c.Type != "grant" {
		return nil
	}

	for _, group := range c.LeftOut {
		message := fmt.Sprintf("%s %s leaves out %s: %s", c.Type, c.Name, group.Hosts, group.Reason)
		warnings = append(warnings, fleet.Warning{Message: message})
	}
	return warnings
}

// Values of the argument check of Preview.
const (
	withCheck    = true
	withoutCheck = false
)

// Preview returns the standing work that changes would stop or narrow. With check, it also returns
// the error with which the voters would reject them. The result is not nil, even with an error.
func Preview(ctx context.Context, api *client.Client, changes []fleet.ProposedChange, check bool) (*fleet.PreviewChangesResult, error) {
	result := &fleet.PreviewChangesResult{Consequences: []fleet.Consequence{}}
	if len(changes) == 0 {
		return result, nil
	}
	return result, ops.PreviewChanges.Call(ctx, api, fleet.PreviewChangesRequest{Changes: changes, Check: check}, result)
}

// Rehearse returns the side effects of the changes that do makes, or the error with which they
// would fail. It changes nothing; see client.Client.Review.
func Rehearse(ctx context.Context, api *client.Client, do func(context.Context) error) (warnings []fleet.Warning, _ error) {
	review := func(ctx context.Context, api *client.Client, changes []fleet.ProposedChange) error {
		result, rejection := Preview(ctx, api, changes, withCheck)
		warnings = SideEffects(result.Consequences)
		if rejection == nil {
			return nil
		}

		// Ask again without the check, to tell a rejected change from older voters that have no preview.
		if _, err := Preview(ctx, api, changes, withoutCheck); fleet.KindOf(err) == fleet.NotFound {
			warnings = []fleet.Warning{{Message: "cannot check what this change stops or narrows: " + err.Error()}}
			return nil
		}
		return rejection
	}

	_, err := api.Review(client.WithReviewer(ctx, review), do)
	return warnings, err
}

// SideEffects returns the consequences that go beyond what the user asked for, as warnings.
func SideEffects(all []fleet.Consequence) (warnings []fleet.Warning) {
	for _, c := range all {
		if c.Effect != fleet.EffectRemoves && c.Effect != fleet.EffectPauses {
			warnings = append(warnings, fleet.Warning{Message: c.Message, Remedy: c.Remedy})
		}
	}
	return warnings
}

// Warnings returns the fleet's warnings and silences. Without a quorum, it returns one voter's view with the error.
func Warnings(ctx context.Context, api *client.Client) (*fleet.WarningList, error) {
	s, err := voters.Status(ctx, api)
	if s == nil {
		return nil, err
	}
	return &fleet.WarningList{
		Warnings:  append([]fleet.Warning{}, s.Warnings...),
		Silenced:  s.Silenced,
		Silences:  s.Silences,
		FleetWide: true,
	}, err
}

// ParseCode returns the code of a warning, which can be typed in any letter case.
func ParseCode(text string) (string, error) {
	kind, known := warning.Of(strings.TrimSpace(text))
	if !known {
		return "", operator.Usagef("unknown warning code %.64q", text).WithHint("list the current warnings with: fleet warning ls")
	}
	return kind.Code, nil
}

// IndirectEffects previews the removal of operators. dependents is their own work, which the caller
// reports itself, so only warnings about that are included. The rest of the result is about other
// work, such as a window that needs their grant or approval.
func IndirectEffects(ctx context.Context, api *client.Client, names []fleet.OperatorName,
	dependents []fleet.Dependent) ([]fleet.Consequence, error) {
	var changes []fleet.ProposedChange
	for _, name := range names {
		body, _ := json.Marshal(fleet.DeleteOperatorRequest{Name: string(name)}) // a string always encodes
		changes = append(changes, fleet.ProposedChange{Operation: ops.DeleteOperator.Name, Body: body})
	}

	result, err := Preview(ctx, api, changes, withoutCheck)
	if fleet.UnknownOperation.In(err) {
		err = nil // older voters have no preview
	}

	alreadyReported := func(c fleet.Consequence) bool {
		isDependent := slices.ContainsFunc(dependents, func(d fleet.Dependent) bool { return d.Type == c.Type && d.Name == c.Name })
		return isDependent && c.Effect != fleet.EffectWarns
	}
	return slices.DeleteFunc(result.Consequences, alreadyReported), err
}
