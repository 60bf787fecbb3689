package folders

import (
	"context"

	"fleet/node/api/client"
	"fleet/node/operator/definitions"
	"fleet/node/spec/definition"
	"fleet/node/spec/folder"
)

// PutSessionDocuments stores the Session documents of an import in the fleet.
func PutSessionDocuments(ctx context.Context, api *client.Client, items []*folder.Item) ([]definitions.PutResult, error) {
	var changes []client.Change
	for _, item := range items {
		changes = append(changes, definitions.NewVersion(item.Name, item.Content, item.Attributes))
	}
	return definitions.Put(ctx, api, definition.SessionDocument, changes, nil)
}
