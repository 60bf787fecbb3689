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
		var part defineBatch
		n, size := 0, 0
		for ; n < len(changes) && n < maxChanges; n++ {
			item := changes[n].DefineItem
			size += len(changes[n].Content) + 4*len(item.Name)
			for k, v := range item.Attributes {
				size += 2 * (len(k) + len(v)) // allow for JSON escaping
			}
			for k, v := range item.Annotations {
				size += 2 * (len(k) + len(v))
			}
			if n > 0 && size > maxChangeBytes {
				break
			}
			if b := changes[n].Content; b != nil {
				item.SHA256 = fleet.Sum(b).String()
				if !slices.ContainsFunc(part.Items, func(i fleet.DefineItem) bool { return i.SHA256 == item.SHA256 }) {
					part.contents = append(part.contents, b)
				}
			}
			part.Items = append(part.Items, item)
		}
		var result fleet.DefineResult
		if err := c.Call(ctx, "Define"+typ, &part, &result); err != nil {
			return done, err
		}
		done, changes = append(done, result.Items...), changes[n:]
	}
	return done, nil
}

// defineBatch is a DefineRequest plus its contents, which are sent outside the signed bytes.
type defineBatch struct {
	fleet.DefineRequest
	contents [][]byte
}

// envelope returns the request body: the signed bytes and the contents.
func (d *defineBatch) envelope(signed []byte) ([]byte, error) {
	return json.Marshal(fleet.SignedDefine{Request: signed, Contents: d.contents})
}

// Definitions returns all matching definitions. It handles pagination and any number of names.
func (c *Client) Definitions(ctx context.Context, req fleet.DescribeDefinitionsRequest) (*fleet.DescribeDefinitionsResult, error) {
	all := &fleet.DescribeDefinitionsResult{Definitions: []fleet.DefinitionView{}}
	names := req.Names
	for {
		if len(names) > 0 {
			n := min(len(names), fleet.MaxNames)
			req.Names, names = names[:n], names[n:]
		}
		var page fleet.DescribeDefinitionsResult
		if err := ops.DescribeDefinitions.Call(ctx, c, req, &page); err != nil {
			return nil, err
		}
		all.Definitions = append(all.Definitions, page.Definitions...)
		all.Missing = append(all.Missing, page.Missing...)
		if req.NextToken = page.NextToken; req.NextToken == "" && len(names) == 0 {
			return all, nil
		}
	}
}
