package client

import (
	"context"
	"encoding/json"
	"slices"

	"fleet/node/fleet"
	"fleet/node/trust/ops"
)

// Change is one change to a definition: a new version, a removal, or a move of version labels.
// SHA256 is computed from Content.
type Change struct {
	fleet.DefineItem
	Content []byte // nil for no new version
}

// Limits on the items and content bytes in one signed request, which keep the log entry below
// its size limit.
const (
	maxChanges     = 100
	maxChangeBytes = 160 << 10
)

// Define changes definitions of one type. Changes that fit in one request are atomic. Larger
// sets are sent as several requests in order, and a failure does not undo the earlier ones.
// Define fails with fleet.Conflict if a definition has changed since the caller read it.
// It fails with the cause fleet.NewerObject, and changes nothing, if it would replace a version
// that this release cannot read.
func (c *Client) Define(ctx context.Context, typ string, changes []Change) ([]fleet.DefinedItem, error) {
	// If ctx has a Reviewer, it must see all batches together, before the first one is sent. Review
	// therefore runs Define once as a rehearsal, in which Call collects the batches instead of
	// sending them. The rehearsal's context has no Reviewer, so the recursion ends there.
	ctx, err := c.Review(ctx, func(ctx context.Context) error {
		_, err := c.Define(ctx, typ, changes)
		return err
	})
	if err != nil {
		return nil, err
	}

	if err := c.checkReplaced(ctx, typ, changes); err != nil {
		return nil, err
	}

	var done []fleet.DefinedItem
	for len(changes) > 0 {
		batch := nextBatch(changes)
		var result fleet.DefineResult
		if err := c.Call(ctx, "Define"+typ, batch, &result); err != nil {
			return done, err
		}
		done = append(done, result.Items...)
		changes = changes[len(batch.Items):]
	}
	return done, nil
}

// nextBatch returns the leading changes that fit in one request, and at least one.
func nextBatch(changes []Change) *defineBatch {
	batch := new(defineBatch)
	size := 0
	for i, change := range changes[:min(len(changes), maxChanges)] {
		size += change.size()
		if i > 0 && size > maxChangeBytes {
			break
		}
		batch.add(change)
	}
	return batch
}

// size estimates the bytes that a change adds to a log entry.
func (c Change) size() int {
	size := len(c.Content) + 4*len(c.Name)
	for k, v := range c.Attributes {
		size += 2 * (len(k) + len(v)) // allow for JSON escaping
	}
	for k, v := range c.Annotations {
		size += 2 * (len(k) + len(v))
	}
	return size
}

// defineBatch is a DefineRequest plus its contents, which are sent outside the signed bytes.
type defineBatch struct {
	fleet.DefineRequest
	contents [][]byte
}

// add appends a change. Items refer to contents by digest, so equal contents are sent once.
func (d *defineBatch) add(change Change) {
	item := change.DefineItem
	if change.Content != nil {
		item.SHA256 = fleet.Sum(change.Content).String()
		sameContent := func(other fleet.DefineItem) bool { return other.SHA256 == item.SHA256 }
		if !slices.ContainsFunc(d.Items, sameContent) {
			d.contents = append(d.contents, change.Content)
		}
	}
	d.Items = append(d.Items, item)
}

// envelope returns the request body: the signed bytes and the contents.
func (d *defineBatch) envelope(signed []byte) ([]byte, error) {
	return json.Marshal(fleet.SignedDefine{Request: signed, Contents: d.contents})
}

// Definitions returns all matching definitions. It handles pagination and any number of names.
func (c *Client) Definitions(ctx context.Context, req fleet.DescribeDefinitionsRequest) (*fleet.DescribeDefinitionsResult, error) {
	all := &fleet.DescribeDefinitionsResult{Definitions: []fleet.DefinitionView{}}

	// A request either lists definitions or names them. A listing is paginated with NextToken. A
	// request by name is not, but it can have only MaxNames names, so those are sent in chunks.
	unsent := req.Names
	for {
		if len(unsent) > 0 {
			n := min(len(unsent), fleet.MaxNames)
			req.Names = unsent[:n]
			unsent = unsent[n:]
		}

		var page fleet.DescribeDefinitionsResult
		if err := ops.DescribeDefinitions.Call(ctx, c, req, &page); err != nil {
			return nil, err
		}
		all.Definitions = append(all.Definitions, page.Definitions...)
		all.Missing = append(all.Missing, page.Missing...)

		if page.NextToken == "" && len(unsent) == 0 {
			return all, nil
		}
		req.NextToken = page.NextToken
	}
}
