package access

// A lease is a temporary credential with its own name and key. An operator, called its parent,
// issues it. A login is a lease that a person gets through an identity provider. Creating a lease
// again with the same name and key renews it.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/private"
	"fleet/node/operator"
	"fleet/node/trust/ops"
)

// Leases returns the matching leases, sorted by name and then by age, oldest first.
func Leases(ctx context.Context, api *client.Client, req fleet.DescribeLeasesRequest) ([]fleet.LeaseView, error) {
	all, err := operator.List(ctx, api, ops.DescribeLeases, &req, &req.NextToken,
		func(p *fleet.DescribeLeasesResult) ([]fleet.LeaseView, string) { return p.Leases, p.NextToken })
	slices.SortFunc(all, func(a, b fleet.LeaseView) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Created, b.Created))
	})
	return all, err
}

func inUse(l fleet.LeaseView) bool {
	return l.Status == fleet.LeaseActive || l.Status == fleet.LeaseSuspended
}

// FindLease returns the current lease with this name, or else the most recent one.
func FindLease(ctx context.Context, api *client.Client, name string) (*fleet.LeaseView, error) {
	if _, err := fleet.ParseOperatorName(name); err != nil { // an empty name would match all
		return nil, operator.Usagef("%s", err)
	}

	all, err := Leases(ctx, api, fleet.DescribeLeasesRequest{Name: name, Ended: true})
	if err != nil {
		return nil, err
	}
	if len(all) == 0 {
		return nil, fleet.Errorf(fleet.NotFound, "lease %q not found", name).
			WithHint("list the leases that you can see with: fleet lease ls --all")
	}

	if i := slices.IndexFunc(all, inUse); i >= 0 {
		return &all[i], nil
	}
	return &all[len(all)-1], nil
}

// SimilarLogins returns the names of the logins with the same USER as name, which has the form
// USER[@PROVIDER]. The comparison is case-insensitive.
func SimilarLogins(ctx context.Context, api *client.Client, name string) (names []string) {
	all, _ := Leases(ctx, api, fleet.DescribeLeasesRequest{}) // best effort: only used for a hint
	want, _, _ := strings.Cut(name, "@")
	for _, l := range all {
		if l.Login == nil {
			continue
		}
		if user, _, _ := strings.Cut(l.Login.User, "@"); strings.EqualFold(user, want) {
			names = append(names, string(l.Name))
		}
	}
	return slices.Compact(names)
}

// CreateLease creates or renews a lease for req.PublicKey. A renewal keeps the service account
// that is its parent.
func CreateLease(ctx context.Context, api *client.Client, req fleet.CreateLeaseRequest) (*fleet.CreateLeaseResult, error) {
	if req.Parent == "" && req.Login == nil {
		req.Parent = serviceAccountParent(ctx, api, req.Name, req.PublicKey)
	}

	made := new(fleet.CreateLeaseResult)
	return made, ops.CreateLease.Call(ctx, api, req, made)
}

// serviceAccountParent returns the parent of the current lease with a name and key, if that parent
// is a service account. Otherwise it returns "".
func serviceAccountParent(ctx context.Context, api *client.Client, name string, key []byte) string {
	// Ignoring an error is safe: the voters reject a renewal that omits the parent.
	current, _ := Leases(ctx, api, fleet.DescribeLeasesRequest{Name: name})
	if len(current) != 1 || !leaseHasKey(current[0], key) {
		return ""
	}
	if current[0].Creator == "" { // it is set only if the parent is a service account
		return ""
	}
	return string(current[0].Parent)
}

func leaseHasKey(l fleet.LeaseView, key []byte) bool {
	if len(key) != len(fleet.PublicKey{}) { // converting a short slice would panic
		return false
	}
	return l.Key == fleet.PublicKey(key).Text()
}

// CreateLeaseText creates a lease for a new key, and returns its credential without storing it.
func CreateLeaseText(ctx context.Context, api *client.Client,
	req fleet.CreateLeaseRequest) (made *fleet.CreateLeaseResult, credential []byte, err error) {
	cred := credentialFor(api, req.Name)
	cred.Key, err = identity.GenerateKey()
	if err != nil {
		return nil, nil, err
	}
	if credential, err = identity.EncodeCredential(cred); err != nil {
		return nil, nil, err
	}

	public := cred.Key.Public()
	req.PublicKey = public[:]
	made, err = CreateLease(ctx, api, req)
	return made, credential, err
}

// CreateLeaseFile creates a lease and writes its credential to path. If path already has
// the credential of that lease, an active lease is renewed and an ended one gets a new key.
func CreateLeaseFile(ctx context.Context, api *client.Client, req fleet.CreateLeaseRequest, path string) (*fleet.CreateLeaseResult, error) {
	cred := credentialFor(api, req.Name)
	public, isNewKey, err := newCredential(path, cred)
	if err != nil {
		return nil, err
	}

	if !isNewKey {
		current, err := Leases(ctx, api, fleet.DescribeLeasesRequest{Name: req.Name})
		if err != nil {
			return nil, err
		}
		if !slices.ContainsFunc(current, func(l fleet.LeaseView) bool { return l.Key == public.Text() }) {
			// The old key may have been revoked, so it is never used again.
			return replaceLeaseFile(ctx, api, req, cred, path)
		}
	}

	req.PublicKey = public[:]
	made, err := CreateLease(ctx, api, req)

	// Remove the key of a lease that was not created. fleet.Unknown means that it may have been
	// created after all, so a retry needs the same key.
	if err != nil && isNewKey && fleet.KindOf(err) != fleet.Unknown {
		err = errors.Join(err, os.Remove(path))
	}
	return made, err
}

// replaceLeaseFile creates a lease with a new key. It replaces the credential at path only after the
// fleet has accepted the name, which proves that neither an operator nor another lease has it.
func replaceLeaseFile(ctx context.Context, api *client.Client, req fleet.CreateLeaseRequest, cred identity.Credential,
	path string) (*fleet.CreateLeaseResult, error) {
	pending := filepath.Join(filepath.Dir(path), "."+filepath.Base(path)+".pending")
	public, isNewKey, err := newCredential(pending, cred)
	if err != nil {
		return nil, err
	}

	req.PublicKey = public[:]
	made, err := CreateLease(ctx, api, req)
	if err != nil {
		// After an unknown outcome, a retry needs the same key. A key from an earlier attempt may
		// have a lease too, so it is removed only after a conflict.
		kind := fleet.KindOf(err)
		if kind == fleet.Conflict || (isNewKey && kind != fleet.Unknown) {
			err = errors.Join(err, os.Remove(pending))
		}
		return made, err
	}

	if err := os.Rename(pending, path); err != nil {
		return nil, fmt.Errorf("the lease was created, but its credential is still in %s: %w", pending, err)
	}
	return made, private.SyncDir(filepath.Dir(path))
}

// RevokeLease ends a lease and reports the outcome to note. A lease that has already ended is not an error.
// A person's name ends all their logins.
func RevokeLease(ctx context.Context, api *client.Client, name string, note func(string)) error {
	l, err := FindLease(ctx, api, name)
	if err != nil {
		return err
	}

	// Two kinds of ended leases are still worth revoking: the runs of an expired lease may still be
	// cleaning up, and the approvals of ended logins still count.
	isLogin := l.Login != nil
	expired := l.Status == fleet.LeaseExpired && !isLogin
	if !inUse(*l) && !isLogin && !expired {
		note(fmt.Sprintf("nothing to do: lease %s is already %s", name, l.Status))
		return nil
	}

	key, err := fleet.ParsePublicKey(l.Key)
	if err != nil {
		return err
	}

	err = ops.RevokeLease.Call(ctx, api, fleet.RevokeLeaseRequest{Name: name, PublicKey: key[:], Person: isLogin}, nil)
	switch kind := fleet.KindOf(err); {
	case expired && (kind == fleet.Denied || kind == fleet.NotFound):
		note(fmt.Sprintf("nothing to do: lease %s is already %s", name, l.Status))
	case err != nil:
		return err
	case expired:
		note(fmt.Sprintf("revoked lease %s, which had already expired", name))
	case isLogin:
		note(fmt.Sprintf("revoked all logins of %s; they can log in again unless you disable their account at provider %s",
			name, l.Login.Provider))
	default:
		note("revoked lease " + name)
	}
	return nil
}
