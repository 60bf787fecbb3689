package run

import (
	"cmp"
	"fmt"
	"slices"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/targets"
	"fleet/node/system/config"
	"fleet/raftfsm/entry"
)

// NeedsConfirmation reports whether a person should confirm a command on this many hosts.
func NeedsConfirmation(api *client.Client, hosts int) bool {
	return hosts >= cmp.Or(api.AskFrom(), config.DefaultAskFrom)
}

// Fingerprint identifies what Bind looked up: the hosts, and the versions of the
// documents and stored parameters. Compare it to notice a change since a preview.
func (c *Command) Fingerprint() string {
	ids := slices.Sorted(slices.Values(targets.IDs(c.Nodes)))
	return fleet.Sum(fmt.Append(nil, ids, c.request.DocumentHash, c.request.Uses)).String()
}

// Pinned returns a bound command that lists its hosts by ID, so that a label change
// cannot add one. If the IDs do not fit in a request that voters of every release accept,
// it returns the command unchanged.
func (c *Command) Pinned() *Command {
	pinned := c.On(c.Nodes)
	if len(c.Nodes) > entry.MaxTargetNodes || pinned.CheckSize() != nil {
		return c
	}
	return pinned
}
