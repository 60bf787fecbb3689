package enrollment

import (
	"context"
	"math/rand/v2"
	"sync"

	"fleet/node/identity"
	"fleet/raftfsm/state"
)

// maxSurvivors is how many hosts of the state are asked before a recovery, besides the stored peers.
const maxSurvivors = 32

// askSurvivors returns the newest trust.json that reachable hosts have, or known. Someone else
// may have recovered the fleet with a copy of the root key, or replaced that key.
func (o *RecoverOptions) askSurvivors(ctx context.Context, store *state.Store, known *identity.Trust,
	peers []Peer) (*identity.Trust, error) {
	nodes := store.Nodes()
	shuffled := rand.Perm(len(nodes))
	addresses := map[string]bool{}
	for _, i := range shuffled[:min(len(nodes), maxSurvivors)] {
		addresses[nodes[i].Address] = true
	}
	for _, p := range peers {
		addresses[p.Address] = true
	}

	root := store.Fleet().Root
	newest := known
	var mu sync.Mutex // guards newest
	adopt := func(raw []byte) {
		mu.Lock()
		defer mu.Unlock()
		if t, err := identity.ParseTrust(raw, root); err == nil && t.Replaces(newest) {
			newest = t
		}
	}

	var wg sync.WaitGroup
	for address := range addresses {
		wg.Go(func() {
			// Ignore errors: many hosts are unreachable during disaster recovery.
			_, _, _ = Visit(ctx, VisitOptions{
				Address: address,
				Root:    root,
				Now:     o.Now,
				Dial:    o.Dial,
				Trust:   known.Raw(),
				Adopt:   adopt,
			})
		})
	}
	wg.Wait()
	return newest, o.File.Check(newest)
}
