package definitions

import (
	"context"

	"fleet/node/api/client"
	"fleet/node/fleet"
)

// All returns the definitions of a type, with their contents. If the voters do not know the type, the error is ErrOldVoters.
func All(ctx context.Context, api *client.Client, typ string) ([]fleet.DefinitionView, error) {
	all, err := api.Definitions(ctx, fleet.DescribeDefinitionsRequest{Type: typ, Contents: true})
	if fleet.KindOf(err) == fleet.NotFound {
		return nil, ErrOldVoters
	} else if err != nil {
		return nil, err
	}
	return all.Definitions, nil
}

// ErrOldVoters is the error of a fleet whose voters do not have a feature of release 0.4.0.
var ErrOldVoters = fleet.Errorf(fleet.Conflict, "this command requires release 0.4.0 on all voters").
	WithHint("upgrade them: fleet upgrade --help")

// List returns the definitions of a type, without their contents.
func List(ctx context.Context, api *client.Client, typ string) ([]fleet.DefinitionView, error) {
	all, err := api.Definitions(ctx, fleet.DescribeDefinitionsRequest{Type: typ})
	if err != nil {
		return nil, err
	}
	return all.Definitions, nil
}
