package paramendpoint

// A host caches the parameters below the paths that are granted to it. After the fleet is restored
// from a backup, that cache can be newer than the voters' state. So while automation is paused after
// the restore, the host merges the two, and its applications keep the values that the restore lost.

import (
	"cmp"
	"context"
	"slices"

	"fleet/node/fleet"
	"fleet/node/peer/rpc"
)

// mergeRestored combines the restored grants and parameters with the cached ones, which the restore
// may have lost. If both have a parameter, the more recently modified one wins.
func mergeRestored(cache rpc.GrantedResponse, restored *rpc.GrantedResponse) *rpc.GrantedResponse {
	// A cached grant stays, unless the voters report the hash of its path as changed. That lets an
	// operator revoke access during the pause.
	grants := slices.DeleteFunc(slices.Clone(cache.Grants), func(g rpc.GrantedPath) bool {
		return slices.Contains(restored.ChangedGrants, fleet.Sum([]byte(g.Path)))
	})
	for _, g := range restored.Grants {
		if !slices.ContainsFunc(grants, func(cached rpc.GrantedPath) bool { return cached.Path == g.Path }) {
			grants = append(grants, g)
		}
	}

	all := slices.Concat(cache.Parameters, restored.Parameters)
	all = slices.DeleteFunc(all, func(p rpc.GrantedParameter) bool {
		return len(p.Versions) == 0 || !anyGrantCovers(grants, p.Name)
	})

	// CompactFunc keeps the first of each name, so the newer one is sorted first.
	newest := func(p rpc.GrantedParameter) int64 { return p.Versions[len(p.Versions)-1].Stamp }
	slices.SortStableFunc(all, func(a, b rpc.GrantedParameter) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(newest(b), newest(a)))
	})
	all = slices.CompactFunc(all, func(a, b rpc.GrantedParameter) bool { return a.Name == b.Name })
	return &rpc.GrantedResponse{Digest: restored.Digest, Grants: grants, Parameters: all}
}

func anyGrantCovers(grants []rpc.GrantedPath, name string) bool {
	return slices.ContainsFunc(grants, func(g rpc.GrantedPath) bool { return fleet.Covers(g.Path, name) })
}

// Held returns the version of each parameter that applications get.
func (e *Endpoint) Held() (all []rpc.HeldVersion) {
	e.cache.mu.Lock()
	defer e.cache.mu.Unlock()
	if e.cache.current == nil {
		return nil
	}
	for _, p := range e.cache.current.Granted.Parameters {
		for _, v := range p.Versions {
			if v.N == p.Default {
				all = append(all, rpc.HeldVersion{Name: p.Name, Version: v.N, Stamp: v.Stamp})
			}
		}
	}
	return all
}

// refetchIfPaused returns the given cache entry, unless automation is paused after a restore. In that
// case it fetches the restored parameters from the voters, because commands refer to the
// version numbers of the restored fleet, and the cache may predate the restore.
func (c *paramCache) refetchIfPaused(ctx context.Context, cached *cacheEntry) (*cacheEntry, error) {
	c.mu.Lock()
	paused := c.paused
	c.mu.Unlock()
	if !paused {
		return cached, nil
	}

	// An empty request claims no cache, so the voters send all of their parameters.
	resp, err := c.askVoters(ctx, &rpc.GrantedRequest{}, firstFetchTimeout)
	if err != nil {
		return nil, err
	}
	return &cacheEntry{Granted: *resp}, nil
}
