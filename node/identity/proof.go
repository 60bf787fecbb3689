package identity

import (
	"context"
	"encoding/binary"
	"regexp"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
)

const (
	// ProofLifetime is the maximum validity period of a proof.
	ProofLifetime = 10 * time.Minute

	// MaxProof is the size of the largest proof, in bytes.
	MaxProof = 1 << 10

	// OperationConnect is the operation of a proof that authenticates a connection. Its Body is
	// the SHA-256 of the TLS exporter value (label "EXPORTER-fleet-api", 32 bytes), so it cannot
	// be replayed on another connection.
	OperationConnect = "Connect"
)

// Proof is an operator's signed authorization of one operation and request body. It is
// verified against the operator's registered key.
type Proof struct {
	Fleet     fleet.ID           `msgpack:"f"`
	Operator  fleet.OperatorName `msgpack:"o"`
	Key       fleet.KeyID        `msgpack:"k"` // which of the operator's keys
	Operation string             `msgpack:"op"`
	Body      fleet.Digest       `msgpack:"b"`
	Nonce     [16]byte           `msgpack:"n"` // deduplicates retries of a request
	NotAfter  int64              `msgpack:"e"` // Unix nanoseconds
}

// NonceAfterReset returns a nonce that names the last reset of fleet time by its epoch, which shows
// that a proof was signed after it. An epoch of 0 means that there was no reset.
func NonceAfterReset(nonce [16]byte, epoch uint32) [16]byte {
	if epoch != 0 {
		binary.BigEndian.PutUint32(nonce[:], epoch)
	}
	return nonce
}

type proof struct {
	Version uint8 `msgpack:"v"`
	Proof   `msgpack:",inline"`
}

// SignedProof is a Proof with its encoding and signature.
type SignedProof struct {
	Proof
	Payload, Signature []byte
}

// SignProof signs p. A zero Key is set to that of the signing key.
func SignProof(key PrivateKey, p Proof) []byte {
	signed, _ := SignProofContext(context.Background(), key, p) //nolint:errcheck // as with Sign, the verifier rejects the result
	return signed
}

// SignProofContext is SignProof for a key that may be protected.
func SignProofContext(ctx context.Context, key PrivateKey, p Proof) ([]byte, error) {
	if p.Key == (fleet.KeyID{}) {
		p.Key = key.Public().ID()
	}
	payload := wire.MustMarshal(&proof{1, p})
	signature, err := key.SignContext(ctx, UseProof, payload)
	return EncodeSigned(payload, signature), err
}

var operationPattern = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[A-Z][A-Za-z0-9]{0,63}$`) })

// ParseProof reads a proof and checks its form. It verifies neither signature
// nor time.
func ParseProof(b []byte) (*SignedProof, error) {
	const what = "proof"
	var p proof
	payload, signature, err := DecodeSigned(b, MaxProof, what, &p)
	if err != nil {
		return nil, err
	}
	if err := checkVersion(what, p.Version); err != nil {
		return nil, err
	}

	if _, err := fleet.ParseID(string(p.Fleet)); err != nil {
		return nil, err
	}
	if _, err := fleet.ParseOperatorName(string(p.Operator)); err != nil {
		return nil, err
	}
	if !operationPattern().MatchString(p.Operation) {
		return nil, fleet.Errorf(fleet.Invalid, "proof: invalid operation name %.80q", p.Operation)
	}
	if p.NotAfter <= 0 {
		return nil, fleet.Errorf(fleet.Invalid, "proof: missing or invalid expiry time")
	}
	return &SignedProof{p.Proof, payload, signature}, nil
}

// Verify checks the signature by the operator's key. The error is of kind
// Unauthenticated.
func (s *SignedProof) Verify(pub fleet.PublicKey) error {
	if s.Key != pub.ID() || !Verify(pub, UseProof, s.Payload, s.Signature) {
		return fleet.Errorf(fleet.Unauthenticated, "proof: not signed by key %s of operator %s", pub.ID(), s.Operator)
	}
	return nil
}
