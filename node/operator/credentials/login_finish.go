package credentials

// This file has the last steps of a login. It waits until the fleet accepts the operator's key, which
// an administrator may still have to add. It then stores the credential under a name, called a
// context.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/sleep"
	"fleet/node/trust/ops"
)

// loginPollInterval is the time between checks of whether the fleet accepts the key.
const loginPollInterval = 2 * time.Second

// Admission is a credential that the fleet has accepted.
type Admission struct {
	cred   identity.Credential
	who    fleet.GetCallerIdentityResult
	quorum []string            // the voters' addresses
	floor  identity.TrustFloor // the oldest trust.json to accept from now on
}

func (l Login) options(addresses []string) client.Options {
	opts := client.Options{Dial: l.Dial, Now: l.Now, Addresses: addresses, TrustFloor: l.TrustFloor, Agent: l.Agent}
	ignoreWarning := func(string) {} // if trust.json cannot be saved, the next command reports that
	PinTrust(&opts, l.trusted, ignoreWarning)
	opts.OnWeakTrust = l.OnWeakTrust
	return opts
}

// RootGuest returns a client through which the root key adds a credential to the fleet.
func (l Login) RootGuest(t *Target) *client.Guest {
	return client.NewGuest(t.Fleet, l.options(t.Addresses))
}

// Try asks the fleet once whether it accepts a credential.
func (l Login) Try(ctx context.Context, cred identity.Credential, addresses []string) (*Admission, error) {
	api, err := client.Open(ctx, cred, l.options(addresses))
	if err != nil {
		return nil, err
	}
	defer api.Close()

	var who fleet.GetCallerIdentityResult
	if err := ops.GetCallerIdentity.Call(ctx, api, fleet.GetCallerIdentityRequest{}, &who); err != nil {
		return nil, err
	}
	return &Admission{cred: cred, who: who, quorum: api.Quorum(), floor: api.TrustFloor()}, nil
}

// Wait repeats Try until it succeeds or ctx ends. It calls waiting whenever the
// reason changes: the fleet answered and rejected the key, or did not answer.
func (l Login) Wait(ctx context.Context, cred identity.Credential, addresses []string, waiting func(answered bool)) (*Admission, error) {
	retryable := []fleet.Kind{fleet.Unauthenticated, fleet.NoQuorum, fleet.Unavailable, fleet.Unknown, fleet.NotLeader}

	lastAnswered := false
	for attempt := 0; ; attempt++ {
		admitted, err := l.Try(ctx, cred, addresses)
		if err == nil {
			return admitted, nil
		}

		if ctx.Err() != nil {
			return nil, ctx.Err() // instead of the failure that it caused
		}
		kind := fleet.KindOf(err)
		if !slices.Contains(retryable, kind) {
			return nil, err
		}

		answered := kind == fleet.Unauthenticated
		if attempt == 0 || answered != lastAnswered {
			waiting(answered)
		}
		lastAnswered = answered

		if !sleep.For(ctx, loginPollInterval) {
			return nil, ctx.Err()
		}
	}
}

// Finish stores an accepted credential as the current context and deletes the file
// that Begin returned, unless pending is empty.
func (l Login) Finish(a *Admission, pending string) (*LoginResult, error) {
	cred := a.cred
	who := a.who

	// The fleet's name becomes a file name, so validate it, and check again that it is free.
	if fleet.CheckName(who.FleetName) == nil {
		cred.Name = who.FleetName
	}
	if err := l.checkFree(cred.Name, cred.Fleet, &cred); err != nil {
		return nil, err
	}

	cred.Addresses = MergeAddresses(a.quorum, cred.Addresses)
	cred.TrustFloor = a.floor
	name := cmp.Or(l.Context, cred.Name)
	path := l.Dir.Path(name)
	if err := os.MkdirAll(string(l.Dir), 0o700); err != nil {
		return nil, fmt.Errorf("create the credential directory: %w", err)
	}
	if err := l.save(name, cred, who.Until); err != nil {
		return nil, err
	}
	if err := l.Dir.setCurrent(name); err != nil {
		return nil, err
	}

	if pending != "" {
		if err := os.Remove(pending); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, fmt.Errorf("delete %s: %w", pending, err)
		}
	}
	return newLoginResult(cred, who, name, path), nil
}

// LoginResult describes a finished or pending login.
type LoginResult struct {
	FleetId   fleet.ID           `json:"FleetId"`
	FleetName string             `json:"FleetName"`
	Operator  fleet.OperatorName `json:"Operator"`
	PublicKey string             `json:"PublicKey"`
	Known     bool               `json:"Known"`             // the fleet accepts the key
	Command   string             `json:"Command,omitempty"` // the command that adds the key
	Context   string             `json:"Context,omitempty"`
	File      string             `json:"File,omitempty"`
	May       []string           `json:"May,omitempty"`
	Roles     []string           `json:"Roles,omitempty"`
	Parent    fleet.OperatorName `json:"Parent,omitempty"` // set for a lease
	Until     fleet.Instant      `json:"Until,omitempty"`  // set for a lease
	Login     *fleet.Login       `json:"Login,omitempty"`  // after single sign-on
}

// newLoginResult describes an accepted credential that is stored at path, as the context name.
func newLoginResult(cred identity.Credential, who fleet.GetCallerIdentityResult, name, path string) *LoginResult {
	r := &LoginResult{
		FleetId:   cred.Fleet,
		FleetName: cred.Name,
		Operator:  cred.Operator,
		PublicKey: cred.Key.Public().Text(),
		Known:     true,
		Context:   name,
		File:      path,
		May:       who.May,
		Parent:    who.Parent,
		Login:     who.Login,
	}
	for _, role := range who.Roles {
		r.Roles = append(r.Roles, role.Name)
	}
	if who.Parent != "" { // a lease, which is a temporary key that Parent has issued
		r.Until = who.Until
	}
	return r
}
