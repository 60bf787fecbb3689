package client

import (
	"context"
	"crypto/rand"

	"fleet/node/fleet"
)

type requestIDKey struct{}

// WithRequestID makes a change idempotent, even across processes with the same credential. For
// ProofValid after a change is applied, the same operation with the same ID returns the
// original response if its request is identical, and otherwise fails with fleet.Conflict.
// For SendCommand, the leader does so for as long as it stores the command.
func WithRequestID(ctx context.Context, id string) context.Context {
	return context.WithValue(ctx, requestIDKey{}, id)
}

// nonceFor returns the nonce of a proof. The fleet applies one change for each nonce.
func nonceFor(ctx context.Context, operation string) (nonce [16]byte) {
	id, repeatable := ctx.Value(requestIDKey{}).(string)
	if !repeatable {
		rand.Read(nonce[:])
		return nonce
	}
	sum := fleet.Sum([]byte(operation + "\x00" + id))
	return [16]byte(sum[:16])
}
