package approvals

// This file requests temporary access. The requester generates a key and asks the approvers of a role
// for a lease, which lets that key use the role for a limited time. The key is saved before the request
// is sent, so that repeating an interrupted command finds the request instead of making a second one.

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/operator/access"
	"fleet/node/operator/credentials"
)

// allExecutions is the limit with which client.Executions reads every page.
const allExecutions = 0

// RequestAccess asks the approvers of a role for a lease, and returns the ID of the request.
func RequestAccess(ctx context.Context, api *client.Client, role, reason string, lease fleet.AccessRequest) (string, error) {
	content, err := json.Marshal(lease)
	if err != nil {
		return "", err
	}
	return api.SignalExecution(ctx, fleet.SignalExecutionRequest{
		Action:  fleet.SignalStart,
		Type:    fleet.AccessType,
		Role:    role,
		Comment: reason,
		Content: string(content),
	})
}

// Withdraw stops a request. id is the full ID.
func Withdraw(ctx context.Context, api *client.Client, id string) error {
	_, err := api.SignalExecution(ctx, fleet.SignalExecutionRequest{Action: fleet.SignalStop, ExecutionId: id})
	return err
}

// Own returns the caller's requests to use a role, newest first. They include requests for a
// lease, rollouts and runbook runs.
func Own(ctx context.Context, api *client.Client) ([]fleet.ExecutionView, error) {
	me := api.Operator()
	queries := []fleet.DescribeExecutionsRequest{
		{Type: fleet.AccessType, Name: string(me)},
		{Type: fleet.RolloutType, Name: string(me)},
		{Type: fleet.RunbookType, TopLevel: true},
	}

	all := []fleet.ExecutionView{}
	for _, req := range queries {
		found, err := api.Executions(ctx, req, allExecutions)
		if err != nil {
			return nil, err
		}
		for _, v := range found {
			if v.Role != "" && v.StartedBy == me {
				all = append(all, v)
			}
		}
	}

	slices.SortStableFunc(all, func(a, b fleet.ExecutionView) int { return cmp.Compare(b.Due, a.Due) })
	return all, nil
}

// Terms describe the lease that is asked for.
type Terms struct {
	Role, Reason string
	Duration     time.Duration // measured from the time of approval
}

// The lengths of the two parts of a lease's name. With a hyphen, they add up to 64 characters.
const (
	maxLeasePrefix = 57
	leaseKeyDigits = 6
)

// leaseName returns REQUESTER-ROLE-KEYID, such as alice-dba-3f9a1c. The key's ID makes the name
// unique, and identifies a credential as belonging to an access request.
func leaseName(requester fleet.OperatorName, role string, key fleet.PublicKey) fleet.OperatorName {
	prefix := string(requester) + "-" + role
	return fleet.OperatorName(fmt.Sprintf("%.*s-%.*s", maxLeasePrefix, prefix, leaseKeyDigits, key.ID().String()))
}

// requestedBy reports whether a lease's name starts as leaseName would start it for requester.
func requestedBy(requester, lease fleet.OperatorName) bool {
	prefix := fmt.Sprintf("%.*s", maxLeasePrefix, requester+"-")
	return strings.HasPrefix(string(lease), prefix)
}

// newCredential returns a new key for a lease with a role.
func newCredential(api *client.Client, role string) (identity.Credential, error) {
	key, err := identity.GenerateKey()
	if err != nil {
		return identity.Credential{}, err
	}
	return identity.Credential{
		Fleet:      api.Fleet(),
		Name:       api.FleetName(),
		Operator:   leaseName(api.Operator(), role, key.Public()),
		Key:        key,
		Addresses:  credentials.MergeAddresses(api.Quorum(), nil),
		TrustFloor: api.TrustFloor(),
	}, nil
}

func requestFor(ctx context.Context, api *client.Client, t Terms, cred identity.Credential) (string, error) {
	public := cred.Key.Public()
	return RequestAccess(ctx, api, t.Role, t.Reason, fleet.AccessRequest{
		Name:      string(cred.Operator),
		PublicKey: public[:],
		Seconds:   int64(t.Duration / time.Second),
	})
}

// certainlyFailed reports whether a request was not made. After an unknown outcome or an
// interruption it may exist, so its key must be kept.
func certainlyFailed(ctx context.Context, err error) bool {
	return err != nil && fleet.KindOf(err) != fleet.Unknown && ctx.Err() == nil
}

// isRequestKey reports whether newCredential created cred for this caller and role.
func isRequestKey(api *client.Client, cred identity.Credential, role string) bool {
	return cred.Fleet == api.Fleet() && cred.Operator == leaseName(api.Operator(), role, cred.Key.Public())
}

// RequestAccessFile saves a new credential at path, then requests its lease. If path holds the
// credential of an identical request that is pending or has an active lease, it returns that
// request. The only file that it overwrites is the credential of a finished request for the
// same role.
func RequestAccessFile(ctx context.Context, api *client.Client, t Terms, path string) (id string, lease fleet.OperatorName, err error) {
	if _, err := os.Lstat(path); !errors.Is(err, fs.ErrNotExist) {
		old, err := identity.LoadCredential(path)
		if err != nil || !isRequestKey(api, old, t.Role) {
			return "", "", fleet.Errorf(fleet.Conflict, "%s already exists", path).WithHint("choose another file with --new FILE")
		}

		id, err := existingRequest(ctx, api, old.Operator, t, path)
		if err != nil {
			return "", old.Operator, err
		}
		if id != "" {
			return id, old.Operator, nil
		}

		// The old key has neither a usable lease nor a pending request.
		if err := os.Remove(path); err != nil {
			return "", "", err
		}
	}

	cred, err := newCredential(api, t.Role)
	if err != nil {
		return "", "", err
	}
	if err := identity.SaveCredential(path, cred); err != nil {
		return "", "", err
	}

	id, err = requestFor(ctx, api, t, cred)
	if certainlyFailed(ctx, err) {
		err = errors.Join(err, os.Remove(path))
	}
	return id, cred.Operator, err
}

// An activeRequest is an access request that is pending, or whose lease can be used.
type activeRequest struct {
	id         string
	endCommand string // how the user can withdraw the request or end the lease
}

// findActiveRequest returns the caller's request for a lease. It returns nil if the lease is
// suspended, or if there is neither a lease nor a pending request.
func findActiveRequest(ctx context.Context, api *client.Client, name string) (*activeRequest, error) {
	// Read requests before leases. In the opposite order, both reads would miss a request that is
	// approved between them.
	byCaller := fleet.DescribeExecutionsRequest{Type: fleet.AccessType, Name: string(api.Operator())}
	requests, err := api.Executions(ctx, byCaller, allExecutions)
	if err != nil {
		return nil, err
	}
	leases, err := access.Leases(ctx, api, fleet.DescribeLeasesRequest{Name: name})
	if err != nil {
		return nil, err
	}

	if len(leases) > 0 {
		lease := &leases[0]
		if lease.Status == fleet.LeaseSuspended {
			return nil, nil
		}
		return &activeRequest{id: lease.Request, endCommand: "fleet lease rm " + name}, nil
	}

	for _, r := range requests {
		if r.Lease == name && !r.Status.Final() {
			withdraw := fmt.Sprintf("fleet access withdraw %.8s", r.ExecutionId)
			return &activeRequest{id: r.ExecutionId, endCommand: withdraw}, nil
		}
	}
	return nil, nil
}

// existingRequest returns the ID of the active request for a lease, or "" if there is none. It fails
// if that request's terms differ from t.
func existingRequest(ctx context.Context, api *client.Client, lease fleet.OperatorName, t Terms, path string) (string, error) {
	active, err := findActiveRequest(ctx, api, string(lease))
	if err != nil || active == nil {
		return "", err
	}

	request, err := Get(ctx, api, active.id)
	gone := fleet.KindOf(err) == fleet.NotFound // its terms can no longer be compared
	if err != nil && !gone {
		return "", err
	}
	if gone || !t.match(request) {
		return "", fleet.Errorf(fleet.Conflict, "%s has the key of request %.8s, which has another reason or duration", path, active.id).
			WithHint("use --new FILE for a second lease, or end the first with: %s", active.endCommand)
	}
	return active.id, nil
}

// match reports whether a request has t's reason and duration.
func (t Terms) match(r *Request) bool {
	// The lease can end early, with its requester's login, so compare the duration that was asked for.
	duration := time.Duration(r.Execution.Seconds) * time.Second
	if r.Subject != nil && r.Subject.Lease != nil {
		duration = time.Duration(r.Subject.Lease.Seconds) * time.Second
	}

	// A request that the voters have not started yet shows neither its reason nor its duration.
	approval := r.Execution.Approval
	sameReason := approval == nil || approval.Message == t.Reason
	inRange := duration >= t.Duration && duration < t.Duration+time.Second
	sameDuration := duration == 0 || inRange
	return sameReason && sameDuration
}
