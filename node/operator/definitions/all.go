package definitions

import (
	"context"

	"fleet/node/api/client"
	"fleet/node/fleet"
)

// All returns the definitions of a type, with their contents.
func All(ctx context.Context, api *client.Client, typ string) ([]fleet.DefinitionView, error) {
	all, err := api.Definitions(ctx, fleet.DescribeDefinitionsRequest{Type: typ, Contents: true})
	if err != nil {
		return nil, err
	}
	return all.Definitions, nil
}

// List returns the definitions of a type, without their contents.
func List(ctx context.Context, api *client.Client, typ string) ([]fleet.DefinitionView, error) {
	all, err := api.Definitions(ctx, fleet.DescribeDefinitionsRequest{Type: typ})
	if err != nil {
		return nil, err
	}
	return all.Definitions, nil
}
