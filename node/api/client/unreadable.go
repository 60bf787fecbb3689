package client

// This file protects the definitions that a newer release stored from this client.

import (
	"context"
	"fmt"
	"slices"

	"fleet/node/fleet"
	"fleet/node/spec/definition"
	"fleet/node/trust/ops"
	"fleet/raftfsm/entry"
)

// inspectedPerRequest keeps a response with the largest contents below MaxResponse.
const inspectedPerRequest = 16

// checkReplaced fails if a change would replace a version that this release cannot read, and so
// drop its newer fields. Removals, labels and annotations leave the content alone, and pass.
//
// No write can slip in after the check: versions are immutable, and the voters reject a change
// unless the inspected version is still the newest.
func (c *Client) checkReplaced(ctx context.Context, typ string, changes []Change) error {
	var replaced []string
	for _, change := range changes {
		if change.Content != nil && change.Expect > 0 {
			replaced = append(replaced, fmt.Sprintf("%s:%d", change.Name, change.Expect))
		}
	}

	for names := range slices.Chunk(replaced, inspectedPerRequest) {
		req := fleet.DescribeDefinitionsRequest{Type: typ, Names: names, Contents: typ != definition.Parameter}
		var found fleet.DescribeDefinitionsResult

		// The read is never stale, because a lagging voter might not have the version yet.
		err := c.call(ctx, ops.DescribeDefinitions.Name, req, &found, false)
		if fleet.KindOf(err) == fleet.Denied {
			continue // the voters decide whether this caller may write without reading
		}
		if err != nil {
			return err
		}

		if err := firstUnreadable(typ, found.Definitions); err != nil {
			return err
		}
	}
	return nil
}

// firstUnreadable returns the error for the first version that this release cannot read, or nil.
func firstUnreadable(typ string, versions []fleet.DefinitionView) error {
	for i := range versions {
		if unreadable := definition.Inspect(typ, &versions[i]); unreadable != nil {
			return unreadable.Err()
		}
	}
	return nil
}

// UnsupportedDefinitions returns the stored definitions that belong in a definitions folder, but
// whose types are newer than this client. It returns at most fleet.MaxNames of each type.
func (c *Client) UnsupportedDefinitions(ctx context.Context) ([]fleet.UnsupportedDefinition, error) {
	// A listing of any type includes them.
	req := fleet.DescribeDefinitionsRequest{Type: entry.DocumentType, MaxResults: 1}

	var page fleet.DescribeDefinitionsResult
	err := ops.DescribeDefinitions.Call(ctx, c, req, &page)
	return page.Unsupported, err
}
