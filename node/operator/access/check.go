package access

import (
	"cmp"
	"context"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/spec/policy"
	"fleet/node/trust/ops"
)

// Me refers to the caller in an access check, unless they can see an operator or lease of that name.
const Me = "me"

// Question builds an access check by adding operation (case-insensitive) and object to req.
// object is the host, parameter path or definition name that the operation acts on, and may be empty.
func Question(req fleet.CheckAccessRequest, operation, object string) (fleet.CheckAccessRequest, error) {
	if _, err := fleet.ParseOperatorName(req.Operator); err != nil {
		return req, operator.Usagef("%s", err)
	}
	permissions, err := ParsePermissions([]string{operation})
	if err != nil || permissions[0] == policy.All {
		return req, operator.Usagef("unknown operation %q", operation).
			WithHint("use StartSession:USER or one of %s", strings.Join(Grantable(), ", "))
	}

	// The operation can include an account, as in StartSession:deploy.
	var account string
	req.Operation, account, _ = strings.Cut(permissions[0], ":")
	if account != "" && req.Account != "" && account != req.Account {
		return req, operator.Usagef("%s conflicts with --account %s", operation, req.Account)
	}
	req.Account = cmp.Or(account, req.Account)

	scope := policy.ScopeOf(req.Operation)
	switch {
	case len(req.Parameters) > 0 && req.Document == "":
		return req, operator.Usagef("--parameter requires --document")
	case scope != policy.OnHosts && (req.Document != "" || req.Account != ""):
		return req, operator.Usagef("--document and --account do not apply to %s", req.Operation)
	case req.Tunnel != "" && req.Operation != policy.StartSession:
		return req, operator.Usagef("--tunnel applies only to %s", policy.StartSession)
	}

	if object == "" {
		return req, nil
	}

	// Read applies to both hosts and parameters, so the object's form tells them apart.
	readsPath := req.Operation == policy.Read && object[0] == '/'
	switch {
	case scope == policy.OnPaths, readsPath:
		req.Name = cmp.Or(strings.TrimRight(object, "/"), "/")
	case scope == policy.OnNames:
		req.Name = object
	case scope == policy.OnHosts:
		req.Host = object
	default:
		return req, operator.Usagef("%s cannot be limited to a host or name", req.Operation).WithHint("omit %q", object)
	}
	return req, nil
}

// Answer is the result of an access check.
type Answer struct {
	Operator fleet.OperatorName `json:"Operator"`
	fleet.CheckAccessResult

	// Limited is set if the check left hosts, documents, parameters, accounts or names
	// unspecified, and the rule allows the operation for only some of them.
	Limited bool `json:"Limited"`
}

// Check asks the fleet whether an operator or lease may do something.
func Check(ctx context.Context, api *client.Client, req fleet.CheckAccessRequest) (*Answer, error) {
	a := new(Answer)
	err := ops.CheckAccess.Call(ctx, api, req, &a.CheckAccessResult)
	kind := fleet.KindOf(err)
	notVisible := kind == fleet.NotFound || kind == fleet.Denied
	if req.Operator == Me && notVisible {
		req.Operator = "" // the caller
		err = ops.CheckAccess.Call(ctx, api, req, &a.CheckAccessResult)
	}
	a.Operator = cmp.Or(fleet.OperatorName(req.Operator), api.Operator())
	if err != nil {
		return a, err
	}
	if !a.Allowed || req.Operation == policy.Read { // for Read, the fields select what is read
		return a, nil
	}

	// To find out whether the permission is limited, ask again for everything that req left open.
	var widest fleet.CheckAccessResult
	if err := ops.CheckAccess.Call(ctx, api, withWildcards(req), &widest); err != nil {
		return nil, err
	}

	// Report the wider rule, unless it needs a lease and the narrower one does not.
	addsLease := widest.Lease != "" && a.Lease == ""
	if widest.Allowed && !addsLease {
		a.CheckAccessResult = widest
	}

	// The second check has no wildcard for hosts, so look at the rule's labels instead.
	usesLabels := policy.ScopeOf(req.Operation) == policy.OnHosts || req.Operation == policy.DefineGrant
	ruleHasLabels := a.Rule != nil && len(a.Rule.Labels) > 0
	onlySomeHosts := req.Host == "" && usesLabels && ruleHasLabels
	a.Limited = !widest.Allowed || onlySomeHosts
	return a, nil
}

// withWildcards puts "*" in place of an unspecified document, account, name or parameter. No rule
// can list "*", so only a rule that does not restrict those fields allows the result.
func withWildcards(req fleet.CheckAccessRequest) fleet.CheckAccessRequest {
	req.Document = cmp.Or(req.Document, "*")
	req.Account = cmp.Or(req.Account, "*")
	req.Name = cmp.Or(req.Name, "*")
	if len(req.Parameters) == 0 {
		req.Parameters = map[string][]string{"*": {"*"}}
	}
	return req
}
