package secretapi

// Clients encrypt secrets to a public key, whose private key the voters can decrypt. The keys are
// numbered, and a change of voters creates the next one. A former voter may have kept the earlier
// keys, so those are called exposed, as are the secret versions that were encrypted to them.
// state.SecretKey.Exposed is the number of the newest exposed key.

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"fleet/node/api/apicall"
	"fleet/node/cluster/audit"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/spec/definition"
	"fleet/node/spec/policy"
	"fleet/node/trust/ops"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// keyTime is how long DescribeSecretKey waits for the new key after a voter change. It exceeds
// the time that voters wait for each other.
const keyTime = 6 * time.Second

// awaitSecretKey returns a state whose secret key matches the current voters. If no such key arrives
// within keyTime, it returns the latest state, which has the old key or none.
func (h *Handlers) awaitSecretKey(ctx context.Context, c *apicall.Call, store *state.Store) (*state.Store, error) {
	waitCtx, cancel := context.WithTimeout(ctx, keyTime)
	defer cancel()
	for store.SecretKeyDue() && waitCtx.Err() == nil {
		select {
		case <-waitCtx.Done():
		case <-store.WatchSecretKey():
		case <-store.Abandoned(): // a Raft snapshot has replaced the store
		}

		live, err := h.StateWriter.Read(ctx, c.Stale)
		if err != nil {
			return nil, err
		}
		store = live.Snapshot()
	}
	return store, nil
}

// DescribeSecretKey returns the signed key with which clients encrypt secrets.
func (h *Handlers) DescribeSecretKey(ctx context.Context, c *apicall.Call, store *state.Store,
	_ *fleet.DescribeSecretKeyRequest) (*fleet.DescribeSecretKeyResult, error) {
	store, err := h.awaitSecretKey(ctx, c, store)
	if err != nil {
		return nil, err
	}

	key := store.SecretKey()
	if key == nil {
		return nil, fleet.Errorf(fleet.Unavailable, "the fleet has no encryption key for secrets yet").
			WithHint("the key is created once all voters run a release that supports secrets; check them with: fleet quorum ls")
	}
	signed, err := identity.ParseSecretKey(key.Signed)
	if err != nil {
		return nil, err
	}

	result := &fleet.DescribeSecretKeyResult{
		Number:  int(key.N),
		Made:    fleet.InstantOf(key.Made),
		Exposed: int(key.Exposed),
		Voters:  []string{},
		Signed:  key.Signed,
	}
	for _, v := range store.Trust().Voters {
		if n := store.Node(v.Node); n != nil && slices.Contains(signed.Voters, v.Key) {
			result.Voters = append(result.Voters, c.Scope.VoterName(n))
		}
	}
	slices.Sort(result.Voters)
	return result, nil
}

// GetSecrets decrypts secret parameters for an authorized operator.
func (h *Handlers) GetSecrets(_ context.Context, c *apicall.Call, store *state.Store,
	req *fleet.GetSecretsRequest) (*fleet.GetSecretsResult, error) {
	if req.InputOf != "" {
		return h.getInput(c, store, req.InputOf)
	}
	if len(req.Names) > fleet.MaxNames {
		return nil, fleet.Errorf(fleet.Invalid, "%d names exceed the limit of %d", len(req.Names), fleet.MaxNames)
	}

	result := &fleet.GetSecretsResult{Values: make([]string, 0, len(req.Names))}
	var read []string
	for _, ref := range req.Names {
		// Check the permission before the lookup, so that a denial does not reveal whether the secret exists.
		name, selector := fleet.CutSelector(ref)
		if err := c.Scope.May.Check(policy.Request{Operation: c.Op.Name, Name: name}); err != nil {
			c.SetTarget(name)
			return nil, err
		}

		v, err := store.FindVersion(definition.Parameter, name, selector)
		if err != nil {
			return nil, err
		}
		value, err := h.plaintext(store, name, v)
		if err != nil {
			return nil, err
		}
		result.Values = append(result.Values, string(value))
		read = append(read, fmt.Sprintf("%s (v%d)", name, v.N))
	}

	// These audit records name each version that was read. Setting the outcome marks the call as
	// recorded, so that it gets no general record as well.
	c.Outcome = fleet.OutcomeSuccess
	for _, a := range audit.SecretReads(c.Activity(fleet.OutcomeSuccess), read) {
		c.AddNote(a)
	}
	return result, nil
}

// CompareSecret lets a client skip an unchanged secret without receiving its value. A comparison
// can confirm a guess, so it requires GetSecrets and is always recorded. Callers who may only
// write the secret learn nothing, and are not denied.
func (h *Handlers) CompareSecret(_ context.Context, c *apicall.Call, store *state.Store,
	req *fleet.CompareSecretRequest) (*fleet.CompareSecretResult, error) {
	if req.WithExposed {
		return h.compareWithExposed(c, store, req)
	}

	digest, err := fleet.ParseDigest(req.SHA256)
	if err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "SHA256 is not a digest")
	}
	if !mayReadSecret(c, req.Name) {
		return &fleet.CompareSecretResult{}, nil
	}

	v, value, err := h.versionToCompare(store, req)
	if err != nil {
		return nil, err
	}
	equal := fleet.Sum(value) == digest

	a := c.Activity(fleet.OutcomeSuccess)
	a.Target = fmt.Sprintf("%s (v%d)", req.Name, v.N)
	if equal {
		a.Detail["Reason"] = "same value"
	} else {
		a.Detail["Reason"] = "different value"
	}

	// A comparison usually precedes a write, and is recorded as a change. From a caller who may not
	// write the secret, it can only be a read.
	write := policy.Request{Operation: entry.DefineOperation + definition.Parameter, Name: req.Name}
	if !c.Scope.May.Allows(write) {
		a.Kind = fleet.AuditRead
	}
	c.AddNote(a)
	return &fleet.CompareSecretResult{Equal: equal}, nil
}

func mayReadSecret(c *apicall.Call, name string) bool {
	return c.Scope.May.Allows(policy.Request{Operation: ops.GetSecrets.Name, Name: name})
}

// compareWithExposed reports whether a version repeats the value of one that a former voter could
// decrypt. Only readers get an answer, because a writer could store guesses and ask about them.
func (h *Handlers) compareWithExposed(c *apicall.Call, store *state.Store,
	req *fleet.CompareSecretRequest) (*fleet.CompareSecretResult, error) {
	key := store.SecretKey()
	if key == nil || !mayReadSecret(c, req.Name) {
		return &fleet.CompareSecretResult{}, nil
	}

	v, value, err := h.versionToCompare(store, req)
	if err != nil {
		return nil, err
	}

	for _, earlier := range store.Definition(definition.Parameter, req.Name).Versions {
		if !isExposed(&earlier, key) {
			continue
		}

		exposed, err := h.plaintext(store, req.Name, &earlier)
		if err != nil {
			return nil, err
		}
		if bytes.Equal(value, exposed) {
			// Only a match is recorded. To test a guess here, the caller must first store it as a
			// version, so a wrong guess is already in the audit trail as a write.
			a := c.Activity(fleet.OutcomeSuccess)
			a.Kind = fleet.AuditRead
			a.Target = fmt.Sprintf("%s (v%d)", req.Name, v.N)
			a.Detail["Reason"] = fmt.Sprintf("same value as the exposed version %d", earlier.N)
			c.AddNote(a)
			return &fleet.CompareSecretResult{Equal: true, Compared: true}, nil
		}
	}
	return &fleet.CompareSecretResult{Compared: true}, nil
}

// isExposed reports whether a version is a secret that was encrypted to an exposed key.
func isExposed(v *fleet.DefinitionVersion, current *state.SecretKey) bool {
	keyNumber, err := strconv.ParseUint(v.Attributes[definition.ParameterKey], 10, 32)
	if err != nil {
		return false // the version is not a secret, so it has no key
	}
	return uint32(keyNumber) <= current.Exposed
}

// versionToCompare returns the version that a request names, and its value.
func (h *Handlers) versionToCompare(store *state.Store, req *fleet.CompareSecretRequest) (*fleet.DefinitionVersion, []byte, error) {
	v, err := store.FindVersion(definition.Parameter, req.Name, fmt.Sprint(req.Version))
	if err != nil {
		return nil, nil, err
	}
	value, err := h.plaintext(store, req.Name, v)
	return v, value, err
}

// plaintext returns the value of a parameter's version, decrypted if it is a secret.
func (h *Handlers) plaintext(store *state.Store, name string, v *fleet.DefinitionVersion) ([]byte, error) {
	value := store.DefinedContent(v.Content)
	if v.Attributes[definition.ParameterType] != definition.TypeSecureString {
		return value, nil
	}
	return h.OpenSecret(name, value)
}
