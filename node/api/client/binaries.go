package client

import (
	"context"

	"fleet/node/fleet"
)

// Binary identifies a build of fleet.
type Binary struct {
	Platform string       `msgpack:"p"` // such as linux/amd64
	Digest   fleet.Digest `msgpack:"d"`
}

// VoterBinaries counts the voters that run each binary. It connects to all of them, so that each
// speaks only for itself. Unreachable voters are not counted.
func (c *Client) VoterBinaries(ctx context.Context) map[Binary]int {
	c.greetAll(ctx)

	c.mu.Lock()
	defer c.mu.Unlock()
	counts := map[Binary]int{}
	for voter, binary := range c.binaries {
		isVoter := c.trust == nil || c.trust.HasVoter(voter)
		if isVoter && binary != nil {
			counts[*binary]++
		}
	}
	return counts
}

// recordBinary records the binary in a voter's Welcome, which may be nil.
func (c *Client) recordBinary(voter fleet.NodeID, binary *Binary) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.binaries == nil {
		c.binaries = map[fleet.NodeID]*Binary{}
	}
	c.binaries[voter] = binary
}
