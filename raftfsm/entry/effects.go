package entry

// An effect is a label, lease or parameter change that an execution makes. Voters sign it separately
// from the execution record, because it can outlive the execution and must stay verifiable.

import (
	"slices"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/wire"
)

const (
	effectFormat = 1
	maxStatement = 1 << 10
	maxEffect    = 32 << 10 // maximum size of an effect's request, in bytes
)

// Effect is what k voters sign in place of an operator's proof.
type Effect struct {
	Format uint8 `msgpack:"v"`
	Signers

	Execution string       `msgpack:"e"` // empty for a login or an expiry
	Kind      Kind         `msgpack:"k"` // KindAddTags, KindRemoveTags, KindCreateLease, KindDefine or KindExpireParameter
	Body      fleet.Digest `msgpack:"b"` // digest of the request

	// Operator and Key identify the parent operator if the effect creates a lease for an execution.
	// If it stores or deletes a parameter, Operator is the author of the version.
	Operator fleet.OperatorName `msgpack:"o,omitempty"`
	Key      fleet.KeyID        `msgpack:"p"`

	// Policy is the log index at which the policy of an expired parameter was set.
	Policy uint64 `msgpack:"x,omitempty"`
}

// Signers names the voters that sign an effect, and the time.
type Signers struct {
	Fleet        fleet.ID `msgpack:"f"`
	Epoch        uint32   `msgpack:"te"`
	TrustVersion uint32   `msgpack:"tv"`
	Stamp        int64    `msgpack:"s"`
}

// Encode returns the bytes that voters sign.
func (e Effect) Encode() []byte {
	e.Format = effectFormat
	return wire.MustMarshal(&e)
}

// Attestation is a signed Effect.
type Attestation struct {
	Statement  []byte                  `msgpack:"t"`
	Signatures []identity.KeySignature `msgpack:"g"`
}

// Parse decodes the signed Effect and checks that it matches request. It does not verify the
// signatures.
func (a *Attestation) Parse(request []byte) (*Effect, error) {
	if err := checkBytes("statement", a.Statement, maxStatement); err != nil {
		return nil, err
	}
	if err := checkBytes("request", request, maxEffect); err != nil {
		return nil, err
	}
	if err := checkSignatures(a.Signatures); err != nil {
		return nil, err
	}

	e := new(Effect)
	if err := wire.UnmarshalStrict(a.Statement, e); err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "cannot parse the effect of an execution: %v", err)
	}
	switch {
	case e.Format != effectFormat:
		return nil, fleet.Errorf(fleet.Invalid,
			"the effect of an execution has format %d; this release supports format %d", e.Format, effectFormat)
	case e.Body != fleet.Sum(request):
		return nil, fleet.Errorf(fleet.Unauthenticated, "the request does not match what the voters signed")
	}
	return e, CheckStamp(e.Stamp)
}

// SignedBy reports whether all signatures are valid and come from k distinct voters.
func (a *Attestation) SignedBy(t *identity.Trust) bool {
	for _, s := range a.Signatures {
		i := slices.IndexFunc(t.Voters, func(v identity.TrustVoter) bool { return v.Key.ID() == s.Key })
		if i < 0 || !identity.Verify(t.Voters[i].Key, identity.UseEffect, a.Statement, s.Signature) {
			return false
		}
	}
	return a.Names(t)
}

// Names reports whether at least t.K of the signing keys belong to voters in t. It does not
// verify the signatures.
func (a *Attestation) Names(t *identity.Trust) bool {
	signers := 0
	for _, voter := range t.Voters {
		if slices.ContainsFunc(a.Signatures, func(s identity.KeySignature) bool { return s.Key == voter.Key.ID() }) {
			signers++
		}
	}
	return signers >= t.K
}

// DerivedEffect is an effect in a Derive entry.
type DerivedEffect struct {
	Request     []byte      `msgpack:"q"`
	Attestation Attestation `msgpack:"a"`

	// Content is the parameter value whose digest is in the Request. It needs Level7.
	Content []byte `msgpack:"c,omitempty"`
}
