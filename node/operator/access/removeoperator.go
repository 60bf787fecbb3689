package access

// This file revokes operators, and handles what they leave behind: their activations, which are tokens
// with which new hosts can join, and their running commands.

import (
	"context"
	"fmt"
	"slices"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/run"
	"fleet/node/protocol/sessionwire"
	"fleet/node/spec/policy"
	"fleet/node/ssm"
	"fleet/node/trust/ops"
)

// explainLease improves the error for an unknown operator whose name is that of a lease or person.
func explainLease(ctx context.Context, api *client.Client, name fleet.OperatorName, err error) error {
	if fleet.KindOf(err) != fleet.NotFound {
		return err
	}
	if _, findErr := FindLease(ctx, api, string(name)); findErr != nil {
		return err
	}
	return errNotAnOperator(name)
}

// CheckNotALease returns the error with which Remove would reject the name of a lease or person, or nil.
func CheckNotALease(ctx context.Context, api *client.Client, name fleet.OperatorName) error {
	if lease, err := FindLease(ctx, api, string(name)); err != nil || !inUse(*lease) {
		return nil //nolint:nilerr // most names are not those of leases
	}
	return errNotAnOperator(name)
}

func errNotAnOperator(name fleet.OperatorName) error {
	return fleet.Errorf(fleet.NotFound, "%s is a lease or a person who logs in, not an operator", name).
		WithHint("use: fleet revoke %s", name)
}

// SurvivingTokens warns about an operator's join tokens that still work, although the operator has
// lost the permission for new ones. lost is from Update.
func SurvivingTokens(ctx context.Context, api *client.Client, name fleet.OperatorName, lost []string) (warnings []fleet.Warning) {
	if !slices.Contains(lost, ops.CreateActivation.Name) && !slices.Contains(lost, policy.All) {
		return nil
	}

	usable, err := UsableActivations(ctx, api, name)
	if err != nil {
		return []fleet.Warning{{Message: fmt.Sprintf("cannot list the join tokens of %s, which may still work: %v", name, err)}}
	}
	for _, a := range usable {
		warnings = append(warnings, fleet.Warning{
			Message: fmt.Sprintf("hosts can still join with a token that %s has created", name),
			Remedy:  "to end it: fleet activation rm " + a.ActivationId,
		})
	}
	return warnings
}

// Remove revokes operators and their usable activations, and reports each step to
// note. It calls removed after revoking each operator other than the caller.
func Remove(ctx context.Context, api *client.Client, names []fleet.OperatorName, note func(string), removed func(fleet.OperatorName)) error {
	// Remove the caller last, because later requests would be denied.
	if i := slices.Index(names, api.Operator()); i >= 0 {
		caller := names[i : i+1]
		names = slices.Concat(names[:i], names[i+1:], caller)
	}

	for _, name := range names {
		if err := ops.DeleteOperator.Call(ctx, api, fleet.DeleteOperatorRequest{Name: string(name)}, nil); err != nil {
			return explainLease(ctx, api, name, err)
		}
		note(fmt.Sprintf("revoked operator %s", name))
		if name != api.Operator() {
			removed(name)
			if err := revokeActivations(ctx, api, name, note); err != nil {
				return err
			}
		}
	}
	return nil
}

// revokeActivations revokes a removed operator's activations that have uses and time left. The
// removal has already stopped them, so a caller who may not revoke them gets only a note.
func revokeActivations(ctx context.Context, api *client.Client, name fleet.OperatorName, note func(string)) error {
	all, err := Activations(ctx, api)
	if err != nil {
		return err
	}

	for _, a := range all {
		stopped := a.Problem != ""
		if a.Operator != string(name) || !(Usable(a) || stopped) {
			continue
		}

		left := a.RegistrationLimit - a.RegistrationsCount
		err := RevokeActivation(ctx, api, a.ActivationId)
		if fleet.KindOf(err) == fleet.Denied && stopped {
			note(fmt.Sprintf("activation %s no longer works", a.ActivationId))
			continue
		}
		if err != nil && fleet.KindOf(err) != fleet.NotFound {
			return fmt.Errorf("%s can still join with a token created by %s: %w", operator.Count(left, "host"), name, err)
		}
		note(fmt.Sprintf("revoked activation %s, which was still valid for %s", a.ActivationId, operator.Count(left, "host")))
	}
	return nil
}

// UsableActivations returns an operator's activations with which hosts can still join.
func UsableActivations(ctx context.Context, api *client.Client, name fleet.OperatorName) ([]ssm.Activation, error) {
	all, err := Activations(ctx, api)
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(all, func(a ssm.Activation) bool {
		return a.Operator != string(name) || !Usable(a)
	}), nil
}

// OpenCommands warns about a removed operator's commands that are still running.
func OpenCommands(ctx context.Context, api *client.Client, name fleet.OperatorName) (warnings []fleet.Warning) {
	req := ssm.ListCommandsRequest{
		Filters: []ssm.CommandFilter{{Key: ssm.PersonFilter, Value: string(name)}, {Key: "ExecutionStage", Value: "Executing"}},
	}
	page := func(p *ssm.ListCommandsResult) ([]ssm.Command, string) { return p.Commands, p.NextToken }
	open, err := operator.List(ctx, api, ops.ListCommands, &req, &req.NextToken, page)
	if err != nil { // the removal itself succeeded
		return []fleet.Warning{{Message: fmt.Sprintf("cannot check whether commands from %s are still running: %v", name, err)}}
	}

	for _, cmd := range open {
		if cmd.DocumentName == sessionwire.Document {
			continue // the host closes the session of a revoked operator
		}
		if cmd.Status == "Pending" || cmd.Status == "InProgress" {
			warnings = append(warnings, fleet.Warning{
				Message: "a command from this operator is still running: " + run.Summary(cmd),
				Remedy:  "fleet command cancel " + cmd.CommandId,
			})
		}
	}
	return warnings
}
