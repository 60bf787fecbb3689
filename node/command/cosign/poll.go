package cosign

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
)

// A Poll asks the voters to sign a statement other than a ticket. They get only the inputs, and each
// builds the statement from its own state, so a signature counts only if both arrived at the same bytes.
type Poll[Req any] struct {
	Use       identity.Use
	Statement []byte
	Method    rpc.Op[Req, rpc.SignatureResponse]
	Inputs    *Req

	Mismatch   string // the reason to give for a voter that has signed something else
	WaitForAll bool   // otherwise the poll ends with the k-th signature
}

// A Pollster is the voter that asks.
type Pollster interface {
	QuorumKey() identity.PrivateKey
	QuorumRPC() *rpc.Client
	NameOf(fleet.NodeID) string
}

// Run returns the valid signatures, which may be fewer than trust.K, and why the other voters did not sign.
func (p Poll[Req]) Run(ctx context.Context, self Pollster, trust *identity.Trust) (signatures []identity.KeySignature, declined []string) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	isDone := func() bool { return len(signatures) >= trust.K && !p.WaitForAll }

	// This host's own signature counts only if trust lists it as a voter.
	key := self.QuorumKey()
	others := slices.Clone(trust.Voters)
	if i := slices.IndexFunc(others, func(v identity.TrustVoter) bool { return v.Key == key.Public() }); i >= 0 {
		signatures = []identity.KeySignature{{Key: key.Public().ID(), Signature: key.Sign(p.Use, p.Statement)}}
		others = slices.Delete(others, i, i+1)
	}
	if isDone() {
		return signatures, nil
	}

	var mu sync.Mutex // guards signatures and declined
	var asking sync.WaitGroup
	for _, voter := range others {
		asking.Go(func() {
			resp, err := p.Method.Call(ctx, self.QuorumRPC(), rpc.QuorumHost(voter.Node), p.Inputs)
			if err == nil && !identity.Verify(voter.Key, p.Use, p.Statement, resp.Signature) {
				err = errors.New(p.Mismatch)
			}

			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				reason := strings.ReplaceAll(err.Error(), "\n", "; ")
				declined = append(declined, fmt.Sprintf("voter %s: %s", self.NameOf(voter.Node), reason))
				return
			}
			signatures = append(signatures, identity.KeySignature{Key: voter.Key.ID(), Signature: resp.Signature})
			if isDone() {
				cancel() // the remaining calls are not needed
			}
		})
	}
	asking.Wait()

	slices.Sort(declined)
	return signatures, declined
}
