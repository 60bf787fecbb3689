package console

// What the console knows about all hosts: the list itself, and the condition of each. Both are cached,
// so that a search does not ask the voters on every keystroke.

import (
	"context"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"fleet/node/fleet"
	"fleet/node/operator/condition"
	"fleet/node/operator/patching"
	"fleet/node/operator/targets"
)

// allHosts returns the hosts that the caller can read, by name. They may be some seconds
// old, so nothing may be run on them without resolving them again. Do not modify them.
func (c *caller) allHosts(ctx context.Context) ([]fleet.NodeView, error) {
	return c.hosts.get(ctx, func(ctx context.Context) ([]fleet.NodeView, error) {
		nodes, err := targets.Describe(ctx, c.api, fleet.DescribeNodesRequest{})
		slices.SortFunc(nodes, targets.ByName)
		return nodes, err
	})
}

// preloadHosts fills the cache in the background while the browser starts, unless the caller
// would be denied. Errors are ignored: the next request retries the load and reports them.
func (c *caller) preloadHosts(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var preload sync.WaitGroup
	preload.Go(func() {
		// This check also skips the preload when there is no quorum. Stale reads, which need no
		// quorum, would otherwise wait for this load and fail with it.
		if err := targets.CheckReadable(ctx, c.api); err == nil {
			_, _ = c.allHosts(ctx)
		}
	})
	return func() {
		cancel()
		preload.Wait()
	}
}

// hostConditions is what the inventory says about the hosts. A host without entries is unknown.
type hostConditions struct {
	hosts   map[fleet.NodeID]*condition.Host
	patches map[fleet.NodeID]*patching.HostDigest
}

// allConditions returns the conditions of the hosts that the caller can read. Do not modify them.
func (c *caller) allConditions(ctx context.Context) (all hostConditions, _ error) {
	reads, ctx := errgroup.WithContext(ctx)
	reads.Go(func() (err error) {
		all.hosts, err = c.allProblems(ctx)
		return err
	})
	reads.Go(func() (err error) {
		all.patches, err = c.allPatchStates(ctx)
		return err
	})

	if err := reads.Wait(); err != nil {
		return hostConditions{}, err
	}
	return all, nil
}

func (c *caller) allProblems(ctx context.Context) (map[fleet.NodeID]*condition.Host, error) {
	return c.problems.get(ctx, func(ctx context.Context) (map[fleet.NodeID]*condition.Host, error) {
		if err := complianceCheckAccess(ctx, c); err != nil {
			return nil, err
		}
		return condition.Read(ctx, c.api)
	})
}

func (c *caller) allPatchStates(ctx context.Context) (map[fleet.NodeID]*patching.HostDigest, error) {
	return c.patchStates.get(ctx, func(ctx context.Context) (map[fleet.NodeID]*patching.HostDigest, error) {
		if err := complianceCheckAccess(ctx, c); err != nil {
			return nil, err
		}
		digests, err := patching.Digests(ctx, c.api, c.allHosts, time.Now())

		byID := make(map[fleet.NodeID]*patching.HostDigest, len(digests))
		for i := range digests {
			byID[digests[i].ID] = &digests[i]
		}
		return byID, err
	})
}
