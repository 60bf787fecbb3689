package apps

// While automation is paused after a restore, applications keep getting the values from before it.

import (
	"context"

	"fleet/node/peer/rpc"
)

// Held returns the version of each parameter that applications get.
func (d *Apps) Held() (all []rpc.HeldVersion) {
	d.copied.mu.Lock()
	defer d.copied.mu.Unlock()
	if d.copied.now == nil {
		return nil
	}
	for _, p := range d.copied.now.Granted.Parameters {
		for _, v := range p.Versions {
			if v.N == p.Default {
				all = append(all, rpc.HeldVersion{Name: p.Name, Version: v.N, Stamp: v.Stamp})
			}
		}
	}
	return all
}

// unpaused returns has, or the restored values during a pause. A command names versions by
// their numbers in the restored fleet.
func (c *copied) unpaused(ctx context.Context, has *kept) (*kept, error) {
	c.mu.Lock()
	paused := c.paused
	c.mu.Unlock()
	if !paused {
		return has, nil
	}
	resp, err := c.askVoters(ctx, &rpc.GrantedRequest{}, firstPatience)
	if err != nil {
		return nil, err
	}
	return &kept{Granted: *resp}, nil
}
