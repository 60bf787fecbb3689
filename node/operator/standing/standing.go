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
// the listing already shows.
func Remarks(ctx context.Context, api *client.Client, typ, name string) (warnings []fleet.Warning) {
	all, err := Coverage(ctx, api, typ, name)
	if err != nil {
		return []fleet.Warning{{Message: "cannot check for hosts that are left out: " + err.Error()}}
	}

	for _, c := range all {
		// c.Stopped is why the work does nothing now. A listing already shows that, unless the cause
		// is in a step of a runbook.
		shownAsStopped := c.Stopped != "" && !c.InStep
		if !shownAsStopped {
			warnings = append(warnings, ownWarnings(c, name)...)
		}
		warnings = append(warnings, leftOutWarnings(c)...)
	}
	return warnings
}

// ownWarnings returns the warnings that the voters have attached to some work. The one about
// matching no hosts is only for a listing of all work, in which requestedName is empty.
func ownWarnings(c fleet.Coverage, requestedName string) []fleet.Warning {
	if requestedName == "" {
		return c.Warnings
	}
	return slices.DeleteFunc(slices.Clone(c.Warnings), func(w fleet.Warning) bool { return w.Code == warning.NoHosts.Code })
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
// would fail. It changes nothing: do runs with a context in which the client only collects its
// changes, and then passes them all to a reviewer instead of sending them.
func Rehearse(ctx context.Context, api *client.Client, do func(context.Context) error) ([]fleet.Warning, error) {
	consequences, err := ConsequencesOf(ctx, api, do)
	return SideEffects(consequences), err
}

// ConsequencesOf is like Rehearse, but returns all consequences, with their types.
func ConsequencesOf(ctx context.Context, api *client.Client, do func(context.Context) error) (all []fleet.Consequence, _ error) {
	review := func(ctx context.Context, api *client.Client, changes []fleet.ProposedChange) error {
		result, err := Preview(ctx, api, changes, withCheck)
		all = result.Consequences
		return err
	}

	_, err := api.Review(client.WithReviewer(ctx, review), do)
	return all, err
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

// IndirectEffects previews the removal of operators, and returns its effects on the work of others,
// such as a window that needs their grant or approval.
//
// dependents is the operators' own work. The caller reports that itself, so effects on it are
// left out, except for those of the kind fleet.EffectWarns.
func IndirectEffects(ctx context.Context, api *client.Client, names []fleet.OperatorName,
	dependents []fleet.Dependent) ([]fleet.Consequence, error) {
	var changes []fleet.ProposedChange
	for _, name := range names {
		body, _ := json.Marshal(fleet.DeleteOperatorRequest{Name: string(name)}) // a string always encodes
		changes = append(changes, fleet.ProposedChange{Operation: ops.DeleteOperator.Name, Body: body})
	}

	result, err := Preview(ctx, api, changes, withoutCheck)

	alreadyReported := func(c fleet.Consequence) bool {
		isDependent := slices.ContainsFunc(dependents, func(d fleet.Dependent) bool { return d.Type == c.Type && d.Name == c.Name })
		return isDependent && c.Effect != fleet.EffectWarns
	}
	return slices.DeleteFunc(result.Consequences, alreadyReported), err
}
