// Package access manages who can use and join a fleet: operators with their
// permissions, activations with their join tokens, and enrolled hosts.
package access

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/operator"
	"fleet/node/operator/credentials"
	"fleet/node/operator/run"
	"fleet/node/protocol/sessionwire"
	"fleet/node/spec/policy"
	"fleet/node/ssm"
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

// Grantor adds operators, on the authority of another operator or of the root key.
type Grantor struct {
	template identity.Credential // the fleet and its voters, for new credentials
	add      func(context.Context, fleet.PutOperatorRequest) (*fleet.CreateOperatorResult, error)
}

// AsOperator returns a Grantor that acts as the client's operator.
func AsOperator(api *client.Client) *Grantor {
	add := func(ctx context.Context, req fleet.PutOperatorRequest) (*fleet.CreateOperatorResult, error) {
		var made fleet.CreateOperatorResult

		// CreateOperator supports neither these options nor StartSession:USER.
		if hasPutOptions(req) || slices.ContainsFunc(req.May, authz.IsUser) {
			return &made, ops.PutOperator.Call(ctx, api, req, &made)
		}
		create := fleet.CreateOperatorRequest{Name: req.Name, PublicKey: req.PublicKey, May: req.May}
		return &made, ops.CreateOperator.Call(ctx, api, create, &made)
	}
	return &Grantor{template: credentialFor(api, ""), add: add}
}

// hasPutOptions reports whether req sets options for which a CreateOperatorRequest has no fields.
func hasPutOptions(req fleet.PutOperatorRequest) bool {
	return req.Until != 0 || req.Service || len(req.Roles) > 0
}

// credentialFor returns a credential for the client's fleet that has no key yet.
func credentialFor(api *client.Client, name string) identity.Credential {
	return identity.Credential{
		Fleet:      api.Fleet(),
		Name:       api.FleetName(),
		Operator:   fleet.OperatorName(name),
		Addresses:  credentials.MergeAddresses(api.Quorum(), nil),
		TrustFloor: api.TrustFloor(),
	}
}

// localTrustFloor returns the floor of the local agent's trust.json.
func localTrustFloor(ctx context.Context, local *client.Local, file *identity.RootKeyFile) (identity.TrustFloor, error) {
	first, err := identity.VerifyRoot(file.Certificate, file.Fleet)
	if err != nil {
		return identity.TrustFloor{}, err
	}
	return local.TrustFloor(ctx, first), nil
}

// AsRoot returns a Grantor that signs with the root key and submits through the
// local agent. It opens the key only once the agent has answered.
func AsRoot(ctx context.Context, local *client.Local, now func() time.Time,
	open func() (*identity.RootKeyFile, identity.PrivateKey, error)) (*Grantor, error) {
	status, err := local.Status(ctx)
	if err != nil {
		return nil, err
	}

	file, root, err := open()
	if err != nil {
		return nil, err
	}
	id := file.Fleet
	if id != status.FleetId {
		return nil, fleet.Errorf(fleet.Invalid, "%s is the root key of another fleet: this host belongs to %s",
			file.Path, status.FleetName)
	}

	template := identity.Credential{Fleet: id, Name: status.FleetName, Addresses: credentials.LocalVoters(ctx, local, "")}
	template.TrustFloor, err = localTrustFloor(ctx, local, file)
	if err != nil {
		return nil, err
	}
	if len(template.Addresses) == 0 && status.Role == fleet.RoleNameVoter { // the agent has not loaded the registry yet
		template.Addresses = []string{status.Address}
	}

	add := func(ctx context.Context, req fleet.PutOperatorRequest) (*fleet.CreateOperatorResult, error) {
		appointment, err := signAppointment(ctx, root, id, req, now)
		if err != nil {
			return nil, err
		}
		return local.Appoint(ctx, *appointment)
	}
	return &Grantor{template: template, add: add}, nil
}

// signAppointment authorizes a new operator with the root key.
func signAppointment(ctx context.Context, root identity.PrivateKey, id fleet.ID, req fleet.PutOperatorRequest,
	now func() time.Time) (*fleet.AppointOperatorRequest, error) {
	if hasPutOptions(req) { // the root key signs a CreateOperatorRequest
		return nil, operator.Usagef("the root key cannot set an expiry, assign roles or add a service account")
	}
	body, err := json.Marshal(fleet.CreateOperatorRequest{Name: req.Name, PublicKey: req.PublicKey, May: req.May})
	if err != nil {
		return nil, fmt.Errorf("encode: %w", err)
	}

	proof := identity.Proof{
		Fleet:     id,
		Operator:  fleet.OperatorName(req.Name),
		Operation: "AppointOperator",
		Body:      fleet.Sum(body),
		NotAfter:  now().Add(client.ProofValid).UnixNano(),
	}
	if _, err := rand.Read(proof.Nonce[:]); err != nil {
		return nil, fmt.Errorf("generate a nonce: %w", err)
	}
	signed, err := identity.SignProofContext(ctx, root, proof)
	if err != nil {
		return nil, err
	}
	return &fleet.AppointOperatorRequest{Request: body, Proof: signed}, nil
}

// Add adds an operator. If path is not empty, Add writes a new credential there and registers
// its key instead of req.PublicKey.
func (g *Grantor) Add(ctx context.Context, req fleet.PutOperatorRequest, path string) (*fleet.CreateOperatorResult, error) {
	if path == "" {
		return g.add(ctx, req)
	}

	// Write the credential first. Otherwise a failed write would leave the name registered to a lost key.
	own := g.template
	own.Operator = fleet.OperatorName(req.Name)
	public, wrote, err := newCredential(path, own)
	if err != nil {
		return nil, err
	}

	req.PublicKey = public[:]
	made, err := g.add(ctx, req)

	// Keep the key if the outcome is unknown, because the operator may exist.
	if err != nil && wrote && fleet.KindOf(err) != fleet.Unknown {
		err = errors.Join(err, os.Remove(path))
	}
	return made, err
}

// newCredential generates a key and writes it to path. An existing credential for the same
// operator is reused, so that the command is idempotent.
func newCredential(path string, cred identity.Credential) (public fleet.PublicKey, wrote bool, err error) {
	if _, err := os.Lstat(path); err == nil {
		old, err := identity.LoadCredential(path)
		if err != nil || old.Fleet != cred.Fleet || old.Operator != cred.Operator {
			return public, false, fleet.Errorf(fleet.Conflict, "--new %s: file already exists", path).
				WithHint("choose another file name")
		}
		return old.Key.Public(), false, nil
	}

	cred.Key, err = identity.GenerateKey()
	if err != nil {
		return public, false, err
	}
	return cred.Key.Public(), true, identity.SaveCredential(path, cred)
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

// explainLease improves the error for an unknown operator whose name is that of a lease or person.
func explainLease(ctx context.Context, api *client.Client, name fleet.OperatorName, err error) error {
	if fleet.KindOf(err) != fleet.NotFound {
		return err
	}
	if _, findErr := FindLease(ctx, api, string(name)); findErr != nil {
		return err
	}
	return fleet.Errorf(fleet.NotFound, "%s is a lease or a person who logs in, not an operator", name).
		WithHint("use: fleet revoke %s", name)
}

// Remove revokes operators and their usable activations, and reports each step to
// note. It calls removed after revoking each operator other than the caller.
func Remove(ctx context.Context, api *client.Client, names []fleet.OperatorName, note func(string), removed func(fleet.OperatorName)) error {
	// Remove the caller last, because later requests would be denied.
	if i := slices.Index(names, api.Operator()); i >= 0 {
		names = slices.Concat(names[:i], names[i+1:], names[i:i+1])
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

// revokeActivations revokes the activations created by an operator that hosts could still use to join.
func revokeActivations(ctx context.Context, api *client.Client, name fleet.OperatorName, note func(string)) error {
	all, err := usableActivations(ctx, api, name)
	if err != nil {
		return err
	}

	for _, a := range all {
		left := a.RegistrationLimit - a.RegistrationsCount
		err := RevokeActivation(ctx, api, a.ActivationId)
		if fleet.KindOf(err) == fleet.Denied && api.Limited() {
			note(fmt.Sprintf("you may not revoke activation %s: it has stopped working if %s created it with a role; otherwise ask an administrator to run: fleet activation rm %[1]s",
				a.ActivationId, name))
			continue
		}
		if err != nil && fleet.KindOf(err) != fleet.NotFound {
			return fmt.Errorf("%s can still join with a token created by %s: %w", operator.Count(left, "host"), name, err)
		}
		note(fmt.Sprintf("revoked activation %s, which was still valid for %s", a.ActivationId, operator.Count(left, "host")))
	}
	return nil
}

// usableActivations returns an operator's activations with which hosts can still join.
func usableActivations(ctx context.Context, api *client.Client, name fleet.OperatorName) ([]ssm.Activation, error) {
	all, err := Activations(ctx, api)
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(all, func(a ssm.Activation) bool {
		return a.Operator != string(name) || !Usable(a)
	}), nil
}

// OpenCommands warns about a removed operator's recent commands that are still running.
func OpenCommands(ctx context.Context, api *client.Client, name fleet.OperatorName) (warnings []fleet.Warning) {
	var newest ssm.ListCommandsResult
	req := ssm.ListCommandsRequest{MaxResults: 50, Filters: []ssm.CommandFilter{{Key: ssm.PersonFilter, Value: string(name)}}}
	err := ops.ListCommands.Call(ctx, api, req, &newest)
	if run.UseOperatorFilter(&req, err) { // an older voter rejected the filter, and req now has another
		err = ops.ListCommands.Call(ctx, api, req, &newest)
	}
	if err != nil {
		return nil // best effort: the removal itself succeeded
	}

	for _, cmd := range newest.Commands {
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
