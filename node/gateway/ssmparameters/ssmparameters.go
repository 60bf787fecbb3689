// Package ssmparameters serves SSM's Parameter Store. Reads go through package paramstore, so that they
// agree with the endpoint on hosts.
package ssmparameters

import (
	"context"
	"fmt"
	"maps"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/gateway/call"
	"fleet/node/gateway/objects"
	"fleet/node/gateway/shapes"
	"fleet/node/operator/params"
	"fleet/node/spec/definition"
	"fleet/node/spec/paramstore"
	"fleet/node/ssm"
	"fleet/node/trust/ops"
)

// Operations returns the operations that this package serves.
func Operations() []call.Operation {
	return []call.Operation{
		{
			Name: "PutParameter", Serve: call.Handle(putParameter),
			Note: "Values can have 64 KiB in any tier, and secrets are encrypted with the fleet's key. " +
				"Version numbers continue after a deletion. " +
				"See [policies](../configure/parameters.md#expire-a-parameter).",
		},
		{
			Name: "GetParameter", Serve: readParameters(paramstore.Store.GetParameter),
			Note: "A name alone selects the version that `fleet param label` has labeled `default`, if there is one. " +
				"Decryption requires `GetSecrets`. There is nothing below `/aws/service` or `/aws/reference/secretsmanager`.",
		},
		{Name: "GetParameters", Serve: call.Handle(getParameters)},
		{Name: "GetParametersByPath", Serve: call.Handle(getParametersByPath)},
		{
			Name: "GetParameterHistory", Serve: readParameters(getParameterHistory),
			Note: "All versions show the current `KeyId`, `Tier`, `DataType` and `Policies`.",
		},
		{
			Name: "DescribeParameters", Serve: readParameters(describeParameters),
			Note: "No parameter is shared.",
		},
		{Name: "DeleteParameter", Serve: call.Handle(deleteParameter)},
		{Name: "DeleteParameters", Serve: call.Handle(deleteParameters)},
		{
			Name: "LabelParameterVersion", Serve: call.Handle(labelParameterVersion),
			Note: "The label `default` is rejected, because in fleet it would stop later versions from being used.",
		},
		{Name: "UnlabelParameterVersion", Serve: call.Handle(unlabelParameterVersion)},
	}
}

// readParameters adapts an operation that the hosts' endpoint also serves.
func readParameters[Req, Resp any](f func(paramstore.Store, context.Context, *Req) (*Resp, error)) call.Handler {
	return call.Handle(func(ctx context.Context, c *call.Call, req *Req) (*Resp, error) {
		return read(ctx, c, f, req)
	})
}

func read[Req, Resp any](
	ctx context.Context, c *call.Call, f func(paramstore.Store, context.Context, *Req) (*Resp, error), req *Req,
) (*Resp, error) {
	return objects.RetryOnConflict(ctx, func() (*Resp, error) {
		return f(paramstore.Store{Source: parameterSource{c.API}, TagPrefix: shapes.TagPrefix}, ctx, req)
	})
}

func getParameters(ctx context.Context, c *call.Call, req *ssm.GetParametersRequest) (*ssm.GetParametersResult, error) {
	result, err := read(ctx, c, paramstore.Store.GetParameters, req)
	if err == nil {
		explainMissing(c, result.InvalidParameters...)
	}
	return result, err
}

func getParametersByPath(ctx context.Context, c *call.Call, req *ssm.GetParametersByPathRequest) (*ssm.GetParametersByPathResult, error) {
	result, err := read(ctx, c, paramstore.Store.GetParametersByPath, req)
	if err == nil && len(result.Parameters) == 0 {
		explainMissing(c, req.Path)
	}
	return result, err
}

// explainMissing warns of names that only AWS has. SSM's response has no place for a reason.
func explainMissing(c *call.Call, names ...string) {
	for _, name := range names {
		if why := paramstore.WhyMissing(name); why != "" {
			c.Warn(name + ": " + why)
		}
	}
}

// parameterSource is a paramstore.Source that reads from the voters.
type parameterSource struct{ api *client.Client }

// Allow always returns nil, because the voters enforce permissions: they deny the whole
// request instead of omitting forbidden names.
func (parameterSource) Allow(string) error { return nil }

func (s parameterSource) Find(ctx context.Context, references []string) (map[string]*paramstore.Version, error) {
	found, err := objects.FindVersions(ctx, s.api, objects.Parameter, true, references...)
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
		return fmt.Errorf("%w: %w", objects.ErrEditConflict, err)
	}
	return err
}
