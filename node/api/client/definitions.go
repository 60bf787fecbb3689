package client

import (
	"context"
	"encoding/json"
	"slices"

	"fleet/node/fleet"
	"fleet/node/trust/ops"
)

// Change is one change of a definition: a new version with a content, a removal,
// or labels that move. SHA256 is set from the content.
type Change struct {
	fleet.DefineItem
	Content []byte // nil for no new version
}

// What one signed request takes: items, and bytes of contents, so that the log
// entry stays below its limit.
const (
	maxChanges     = 100
	maxChangeBytes = 160 << 10
)

// Define changes definitions of one type. What fits into one request is done as
// a whole or not at all; more is done in several, in order, and an error says
// nothing of those before it. What was changed since the caller read it is
// refused with fleet.Conflict.
func (c *Client) Define(ctx context.Context, typ string, changes []Change) ([]fleet.DefinedItem, error) {
	var done []fleet.DefinedItem
	for len(changes) > 0 {
		var part defining
		n, size := 0, 0
		for ; n < len(changes) && n < maxChanges; n++ {
			item := changes[n].DefineItem
			size += len(changes[n].Content) + 4*len(item.Name)
			for k, v := range item.Attributes {
				size += 2 * (len(k) + len(v)) // as JSON has them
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

// defining is a request whose contents travel beside what is signed.
type defining struct {
	fleet.DefineRequest
	contents [][]byte
}

// envelope is what is sent: the signed bytes and the contents.
func (d *defining) envelope(signed []byte) ([]byte, error) {
	return json.Marshal(fleet.SignedDefine{Request: signed, Contents: d.contents})
}

// Definitions reads definitions, all pages of them and however many names.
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
