package cosign

import (
	"sync"

	"fleet/node/fleet"
	"fleet/node/trust/ticket"
)

// Release signs the order to start a staged command on the targets at indexes (ascending), all
// of which must have been released at the given stamp. One signature is enough, because the
// ticket already authorizes the command. It signs only releases committed in the local state,
// and not if a target has since been canceled or too many targets have failed.
func (s *Signer) Release(c *fleet.Command, released int64, indexes []uint32) ([]byte, error) {
	store := s.cfg.Store()
	trust := store.Trust()
	if trust == nil {
		return nil, fleet.Errorf(fleet.Unavailable, "the fleet is not initialized yet")
	}
	key := s.cfg.Key()
	if !trust.IsVoter(s.cfg.Self, key.Public()) {
		return nil, fleet.Errorf(fleet.Unavailable, "cannot sign a start order: this host is not a voter")
	}

	if current := store.Command(c.ID); current == nil || current.Stopped() {
		return nil, fleet.Errorf(fleet.Conflict, "command %s was stopped and will not start on any more hosts", c.ID)
	}
	for _, index := range indexes {
		row := store.Invocation(c.ID, index)
		mayStart := row != nil && (row.State == fleet.Released || row.State == fleet.InProgress)
		if !mayStart || row.Released != released {
			return nil, fleet.Errorf(fleet.Conflict,
				"target %d of command %s was not released at that time, or can no longer start", index, c.ID)
		}
	}

	b := ticket.SignRelease(key, ticket.ReleaseOf(c, s.roots.rootFor(c), trust.Fleet, trust.Epoch, released, indexes))
	if b == nil {
		return nil, fleet.Errorf(fleet.Invalid, "cannot encode the start order for command %s", c.ID)
	}
	return b, nil
}

// maxRoots bounds a rootCache, which is emptied when it is full.
const maxRoots = 256

// rootCache holds the Merkle roots of commands, whose targets never change. A large command has
// thousands of releases, and a root takes two hashes for each target.
type rootCache struct {
	mu    sync.Mutex // guards roots
	roots map[rootKey][32]byte
}

type rootKey struct {
	command fleet.CommandID
	created int64
}

func (r *rootCache) rootFor(c *fleet.Command) [32]byte {
	r.mu.Lock()
	defer r.mu.Unlock()

	key := rootKey{c.ID, c.Created}
	root, known := r.roots[key]
	if !known {
		if r.roots == nil || len(r.roots) >= maxRoots {
			r.roots = map[rootKey][32]byte{}
		}
		root = ticket.Root(c.Targets)
		r.roots[key] = root
	}
	return root
}
