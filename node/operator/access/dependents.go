package access

// Windows, associations and similar objects run with the permissions of their owner, so they stop
// when that operator is removed. This file lists them, each with a command that keeps it working.

import (
	"context"
	"fmt"
	"strings"
	"sync"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/trust/ops"
)

// Values of fleet.Dependent.Type.
const (
	typeGrant        = "grant"
	typeWindow       = "window"
	typeRunbook      = "runbook"
	typeAssociation  = "association"
	typeNotification = "notification"
	typeSchedule     = "backup schedule"
	typeLease        = "lease"
	typeLogin        = "login"
	typeProvider     = "identity provider"
	typeActivation   = "activation"
	typeRun          = "run"

	typeRoleApprover    = "approver of role"
	typeRunbookApprover = "approver of runbook"
)

// Dependent is an object that stops working when an operator is removed.
type Dependent struct {
	Operator fleet.OperatorName `json:"Operator"`
	fleet.Dependent
	Remedy string `json:"Remedy,omitempty"`
}

// Warning describes the effect of removing the operator.
func (d Dependent) Warning() fleet.Warning {
	if d.Type == typeRoleApprover || d.Type == typeRunbookApprover {
		return fleet.Warning{Message: fmt.Sprintf("%s is an %s %s", d.Operator, d.Type, d.Name), Remedy: d.Remedy}
	}
	return fleet.Warning{Message: fmt.Sprintf("removing %s stops %s %s", d.Operator, d.Type, d.Name), Remedy: d.Remedy}
}

// approvedLeaseRoles returns the role of each lease that came from an approved request, by the lease's name.
func approvedLeaseRoles(ctx context.Context, api *client.Client) map[string]string {
	roles := map[string]string{}
	leases, _ := Leases(ctx, api, fleet.DescribeLeasesRequest{}) // best effort: only used for a hint
	for _, l := range leases {
		if l.Request != "" && len(l.Roles) > 0 {
			roles[string(l.Name)] = l.Roles[0]
		}
	}
	return roles
}

// replaceLeaseCommand returns the command for replacing a lease. One with an approved role must be
// requested again, because "fleet lease create" would bypass the approvers.
func replaceLeaseCommand(approvedRole string) string {
	if approvedRole != "" {
		return "fleet access request " + approvedRole
	}
	return "fleet lease create"
}

// Dependents lists what stops working when an operator is removed.
func Dependents(ctx context.Context, api *client.Client, name fleet.OperatorName) ([]Dependent, error) {
	var found fleet.DescribeDependentsResult
	err := ops.DescribeDependents.Call(ctx, api, fleet.DescribeDependentsRequest{Name: string(name)}, &found)
	if err != nil {
		return nil, explainLease(ctx, api, name, err)
	}

	// The usual remedy is to hand the object to a service account.
	const owner = "SERVICE-ACCOUNT"

	var all []Dependent
	approvedRoles := sync.OnceValue(func() map[string]string { return approvedLeaseRoles(ctx, api) })
	for _, d := range found.Dependents {
		one := Dependent{Operator: name, Dependent: d}
		switch d.Type {
		case typeGrant:
			one.Remedy = "to keep it: fleet param grant put " + d.Name + " --owner " + owner
		case typeWindow:
			one.Remedy = "to keep it: " + changeWindowOwner(d.Name, owner)
		case typeRunbook:
			one.Remedy = "to keep it: fleet runbook put " + d.Name + " --owner " + owner
		case typeAssociation:
			one.Remedy = "to keep it: fleet state put " + d.Name + " --owner " + owner
		case typeNotification:
			one.Remedy = "to keep it: fleet notify put " + d.Name + " --owner " + owner
		case typeSchedule:
			one.Remedy = "to keep it: fleet backup schedule put " + d.Name + " --owner " + owner
		case typeLease:
			one.Remedy = "to replace it: " + replaceLeaseCommand(approvedRoles()[d.Name])
		case typeLogin:
			one.Remedy = "they can log in again once their provider has another console"
		case typeProvider:
			one.Remedy = "to keep it, name another operator in Consoles: fleet sso show " + d.Name +
				" --content, then fleet sso put --file FILE"
		case typeRoleApprover:
			remedy := fmt.Sprintf("%s; to name others: fleet role put %s --from %[2]s --approver NAMES", d.Reason, d.Name)
			one.Remedy = strings.TrimPrefix(remedy, "; ") // the reason may be empty
		case typeRunbookApprover:
			one.Remedy = strings.TrimPrefix(d.Reason+"; to name others, change Approvers in the runbook", "; ")
		case typeRun:
			one.Remedy = fmt.Sprintf("to run its cleanup steps first: fleet runbook stop %.8s", d.Name)
		case typeActivation:
			one.Remedy = "to replace it: fleet activation create"
		}
		all = append(all, one)
	}
	return all, nil
}

func changeWindowOwner(name, owner string) string {
	return "fleet window put " + name + " --owner " + owner
}

// ProviderProblem returns why logins with an identity provider fail, or "".
func ProviderProblem(ctx context.Context, api *client.Client, name string) (string, error) {
	var stopped fleet.DescribeDependentsResult
	err := ops.DescribeDependents.Call(ctx, api, fleet.DescribeDependentsRequest{Stopped: true}, &stopped)
	for _, d := range stopped.Dependents {
		if d.Type == typeProvider && d.Name == name {
			return d.Reason, nil
		}
	}
	return "", err
}
