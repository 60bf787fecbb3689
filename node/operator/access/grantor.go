package access

// This file adds operators. Either an existing operator sends the request to the voters, the servers that
// hold the fleet's state, or the fleet's root key signs it and the local agent submits it. In both cases
// the new operator can get a credential: a file with their private key and the voters' addresses.

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/operator"
	"fleet/node/operator/credentials"
	"fleet/node/trust/authz"
	"fleet/node/trust/ops"
)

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

// localTrustFloor returns the TrustFloor for a new credential, from the local agent's trust.json.
// That signed file lists the voters. Its old versions stay validly signed, so the floor lets a new
// operator reject them.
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

	// The voters verify the appointment by fleet time, which can be ahead of this host's clock.
	var ahead time.Duration
	if status.FleetTime > 0 {
		ahead = max(time.Unix(0, status.FleetTime.Nanos()).Sub(now()), 0)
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
		appointment, err := signAppointment(ctx, root, id, req, now().Add(ahead))
		if err != nil {
			return nil, err
		}
		return local.Appoint(ctx, *appointment)
	}
	return &Grantor{template: template, add: add}, nil
}

// AppointAdministrator gives a credential all permissions, on the authority of the root key. It needs
// neither another credential nor a local agent.
func AppointAdministrator(ctx context.Context, guest *client.Guest, root identity.PrivateKey, cred identity.Credential, now time.Time) error {
	public := cred.Key.Public()
	req := fleet.PutOperatorRequest{Name: string(cred.Operator), PublicKey: public[:], May: []string{"*"}}
	appointment, err := signAppointment(ctx, root, cred.Fleet, req, now)
	if err != nil {
		return err
	}
	return guest.Appoint(ctx, appointment)
}

// signAppointment authorizes a new operator with the root key.
func signAppointment(ctx context.Context, root identity.PrivateKey, id fleet.ID, req fleet.PutOperatorRequest,
	now time.Time) (*fleet.AppointOperatorRequest, error) {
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
		NotAfter:  now.Add(client.ProofValid).UnixNano(),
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
