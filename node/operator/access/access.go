// Package access manages who can use and join a fleet: operators with their
// permissions, activations with their join tokens, and enrolled hosts.
package access

import (
	"context"
	"slices"
	"strings"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/spec/policy"
	"fleet/node/trust/authz"
	"fleet/node/trust/ops"
)

// ParsePermissions validates permissions and returns their canonical spelling, without duplicates.
func ParsePermissions(words []string) ([]string, error) {
	known := append(Grantable(), authz.All)
	var may []string
	for _, word := range words {
		operation, user, limited := strings.Cut(word, ":")
		i := slices.IndexFunc(known, func(k string) bool { return strings.EqualFold(k, operation) })
		if i < 0 {
			return nil, operator.Usagef("invalid --may %q: not a grantable permission", word).
				WithHint("use one of %s", strings.Join(Grantable(), ", "))
		}

		permission := known[i]
		if limited {
			permission += ":" + user
			if !authz.IsUser(permission) || strings.ContainsAny(user, "*?") {
				return nil, operator.Usagef("invalid --may %q: expected StartSession:USER", word).
					WithHint("name one account, or use StartSession for all accounts")
			}
		}
		if !slices.Contains(may, permission) {
			may = append(may, permission)
		}
	}
	return may, nil
}

// Grantable returns the permissions that can be granted, sorted.
func Grantable() []string {
	all := []string{authz.ReadOnly, policy.ActAs, policy.ChangeAccessLabels}
	for _, op := range ops.All {
		switch {
		case op == ops.ApplyChange.Operation: // it needs no permission of its own
		case op == ops.ResumeAutomation.Operation: // it requires all permissions
		case op.Class.Granted():
			all = append(all, op.Name)
		}
	}
	slices.Sort(all)
	return all
}

// Update changes an operator and returns the permissions and roles they lost. Without req.May
// and req.Roles it keeps the permissions; a zero req.Until keeps the expiry unless clearUntil is set.
func Update(ctx context.Context, api *client.Client, req fleet.PutOperatorRequest,
	clearUntil bool) (_ *fleet.CreateOperatorResult, lost []string, _ error) {
	old, err := findOperatorToReplace(ctx, api, req.Name)
	if err != nil {
		return nil, nil, err
	}

	if len(req.May) == 0 && len(req.Roles) == 0 {
		if len(old.Roles) > 0 {
			req.May = []string{}
			req.Roles = old.Roles
		} else {
			req.May = old.May
		}
	}
	if req.Until == 0 && !clearUntil && old.Until != 0 {
		req.Until = time.Unix(0, old.Until.Nanos()).Unix()
	}

	var made fleet.CreateOperatorResult
	if err := ops.PutOperator.Call(ctx, api, req, &made); err != nil {
		return nil, nil, err
	}
	return &made, lostAccess(old, &made.Operator), nil
}

// lostAccess returns the permissions or roles that an update has removed. It may modify before.May.
func lostAccess(before, after *fleet.OperatorView) (lost []string) {
	if slices.Contains(after.May, authz.All) {
		return nil
	}
	if len(before.Roles) == 0 {
		return slices.DeleteFunc(before.May, func(word string) bool { return slices.Contains(after.May, word) })
	}

	for _, role := range before.Roles {
		if !slices.Contains(after.Roles, role) {
			lost = append(lost, "role "+role)
		}
	}
	return lost
}
