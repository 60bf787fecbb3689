// Package standing reads the coverage of standing work, previews changes to it, and silences warnings.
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

// Remarks returns the warnings that a listing adds to its own report of what has stopped.
// Older voters have none.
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

// Preview returns what changes would stop or narrow. With check, it fails as they would.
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
		result, rejection := Preview(ctx, api, changes, true)
		warnings = SideEffects(result.Consequences)
		if rejection == nil {
			return nil
		}

		// Ask again without the check, to tell a rejected change from older voters that have no preview.
		if _, err := Preview(ctx, api, changes, false); fleet.KindOf(err) == fleet.NotFound {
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

// IndirectEffects returns what removing operators does to work other than their dependents, such
// as a window that needs their grant or approval, and what remains of theirs.
func IndirectEffects(ctx context.Context, api *client.Client, names []fleet.OperatorName,
	dependents []fleet.Dependent) ([]fleet.Consequence, error) {
	var changes []fleet.ProposedChange
	for _, name := range names {
		body, _ := json.Marshal(fleet.DeleteOperatorRequest{Name: string(name)}) // a string always encodes
		changes = append(changes, fleet.ProposedChange{Operation: ops.DeleteOperator.Name, Body: body})
	}

	result, err := Preview(ctx, api, changes, false)
	if fleet.UnknownOperation.In(err) {
		err = nil // older voters have no preview
	}

	return slices.DeleteFunc(result.Consequences, func(c fleet.Consequence) bool {
		isDependent := slices.ContainsFunc(dependents, func(d fleet.Dependent) bool { return d.Type == c.Type && d.Name == c.Name })
		return isDependent && c.Effect != fleet.EffectWarns
	}), err
}
