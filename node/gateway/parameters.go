package gateway

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/params"
	"fleet/node/spec/definition"
	"fleet/node/spec/paramstore"
	"fleet/node/trust/ops"
)

func parameterOperations() []operation {
	return []operation{
		{
			Name: "PutParameter", Serve: handle((*call).putParameter),
			Uses: "Name Value Type Description AllowedPattern Overwrite Tags", Inert: "KeyId Tier DataType Policies",
			Note: "Values can have 64 KiB in any tier, and secrets are encrypted with the fleet's key. Version numbers continue after a deletion. **Policies are not applied**: a parameter does not expire, and no notification is sent. Their `PolicyStatus` is always `Failed`.",
		},
		{
			Name: "GetParameter", Serve: readParameters(paramstore.Store.GetParameter), Uses: "Name WithDecryption",
			Note: "A name alone selects the version that `fleet param label` has labeled `default`, if there is one. Decryption requires `GetSecrets`.",
		},
		{Name: "GetParameters", Serve: readParameters(paramstore.Store.GetParameters), Uses: "Names WithDecryption"},
		{
			Name: "GetParametersByPath", Serve: readParameters(paramstore.Store.GetParametersByPath),
			Uses: "Path Recursive ParameterFilters WithDecryption",
		},
		{
			Name: "GetParameterHistory", Serve: readParameters(getParameterHistory), Uses: "Name WithDecryption",
			Note: "All versions show the current `KeyId`, `Tier`, `DataType` and `Policies`.",
		},
		{
			Name: "DescribeParameters", Serve: readParameters(describeParameters), Uses: "Filters ParameterFilters Shared",
			Note: "No parameter is shared.",
		},
		{Name: "DeleteParameter", Serve: handle((*call).deleteParameter), Uses: "Name"},
		{Name: "DeleteParameters", Serve: handle((*call).deleteParameters), Uses: "Names"},
		{
			Name: "LabelParameterVersion", Serve: handle((*call).labelParameterVersion), Uses: "Name ParameterVersion Labels",
			Note: "The label `default` is rejected, because in fleet it would stop later versions from being used.",
		},
		{Name: "UnlabelParameterVersion", Serve: handle((*call).unlabelParameterVersion), Uses: "Name ParameterVersion Labels"},
	}
}

// readParameters adapts an operation that the hosts' endpoint also serves.
func readParameters[Req, Resp any](f func(paramstore.Store, context.Context, *Req) (*Resp, error)) handler {
	return handle(func(c *call, ctx context.Context, req *Req) (*Resp, error) {
		return retryOnConflict(ctx, func() (*Resp, error) {
			return f(paramstore.Store{Source: parameterSource{c.api}, TagPrefix: tagPrefix}, ctx, req)
		})
	})
}

// findVersions looks up each NAME or NAME:SELECTOR in one request, and omits those that do not
// exist. For a deleted definition, NAME:$LATEST returns the version that records the deletion.
func findVersions(ctx context.Context, api *client.Client, k *kind, contents bool, references ...string) (map[string]*fleet.DefinitionView, error) {
	versions := map[string]*fleet.DefinitionView{}
	if len(references) == 0 { // a request without names would list all definitions
		return versions, nil
	}

	found, err := api.Definitions(ctx, fleet.DescribeDefinitionsRequest{Type: k.typ, Names: references, Contents: contents})
	if err != nil {
		return nil, err
	}

	// The definitions are in the order of the request, without the missing ones.
	missing := map[string]bool{}
	for _, r := range found.Missing {
		missing[r] = true
	}
	references = slices.DeleteFunc(slices.Clone(references), func(r string) bool { return missing[r] })
	if len(references) != len(found.Definitions) {
		return nil, errEditConflict // a repeated name changed between two batches
	}
	for i, r := range references {
		versions[r] = &found.Definitions[i]
	}
	return versions, nil
}

// parameterSource is a paramstore.Source that reads from the voters.
type parameterSource struct{ api *client.Client }

// Allow always returns nil, because the voters enforce permissions: they deny the whole
// request instead of omitting forbidden names.
func (parameterSource) Allow(string) error { return nil }

func (s parameterSource) Find(ctx context.Context, references []string) (map[string]*paramstore.Version, error) {
	found, err := findVersions(ctx, s.api, parameterKind, true, references...)
	maps.DeleteFunc(found, func(_ string, v *paramstore.Version) bool { return v.Removed })
	return found, err
}

func (s parameterSource) History(ctx context.Context, names []string) ([]paramstore.Version, error) {
	req := fleet.DescribeDefinitionsRequest{Type: definition.Parameter, Names: names, Versions: true, Contents: true}
	found, err := s.api.Definitions(ctx, req)
	if err != nil {
		return nil, err
	}
	return found.Definitions, nil
}

func (s parameterSource) List(ctx context.Context, r paramstore.Range) ([]paramstore.Version, bool, error) {
	req := fleet.DescribeDefinitionsRequest{Type: definition.Parameter, Path: r.Prefix, Contents: r.Values, MaxResults: r.Limit}
	if r.After != "" {
		req.NextToken = fleet.PageToken(r.After)
	}
	var found fleet.DescribeDefinitionsResult
	err := ops.DescribeDefinitions.Call(ctx, s.api, req, &found)
	return found.Definitions, found.NextToken != "", err
}

func (s parameterSource) Decrypt(ctx context.Context, versions []paramstore.Version) error {
	err := params.Decrypt(ctx, s.api, versions)
	if fleet.KindOf(err) == fleet.NotFound { // deleted since it was read
		return fmt.Errorf("%w: %w", errEditConflict, err)
	}
	return err
}
