package ticket

// A voter needs a result's signature several times: when the result arrives, when a host resends it,
// and whenever a window or runbook derives its next step. So valid signatures are remembered. The
// answer depends only on the key, the payload and the signature, and the cache covers all three. It
// therefore never changes an answer, and replicated code may use it.

import (
	"crypto/ed25519"
	"slices"
	"sync"

	"fleet/node/fleet"
	"fleet/node/identity"
)

// rememberedResults is enough for a few commands on the largest fleet.
const rememberedResults = 25_000

var validResults = recentDigests{limit: rememberedResults}

// ResultSignedBy reports whether signature is the agent key's signature of an encoded Result.
func ResultSignedBy(agent fleet.PublicKey, payload, signature []byte) bool {
	// The digest is unambiguous only because the key and the signature have fixed sizes.
	if len(signature) != ed25519.SignatureSize {
		return false
	}
	digest := fleet.Sum(slices.Concat(agent[:], signature, payload))
	if validResults.contains(digest) {
		return true
	}

	if !identity.Verify(agent, identity.UseResult, payload, signature) {
		return false
	}
	validResults.add(digest)
	return true
}

// recentDigests is a set that holds at least the last limit digests, and at most twice as many.
type recentDigests struct {
	limit int

	mu           sync.Mutex // guards the fields below
	newer, older map[fleet.Digest]bool
}

func (r *recentDigests) contains(d fleet.Digest) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.newer[d] || r.older[d]
}

func (r *recentDigests) add(d fleet.Digest) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.newer == nil || len(r.newer) >= r.limit {
		r.older = r.newer
		r.newer = map[fleet.Digest]bool{}
	}
	r.newer[d] = true
}
