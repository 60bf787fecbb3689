package run

import (
	"context"
	"fmt"
	"slices"

	"fleet/node/api/client"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/operator/definitions"
	"fleet/node/operator/targets"
	"fleet/node/spec/commandbuild"
	"fleet/node/spec/definition"
	"fleet/node/spec/policy"
)

// Documents returns the names of the stored and built-in documents that the caller's
// roles allow them to run on some host. Sessions, copies and upgrades have their own commands.
func Documents(ctx context.Context, api *client.Client) (stored, builtIn []string, err error) {
	access, err := targets.AccessOf(ctx, api)
	if err != nil {
		return nil, nil, err
	}

	excluded := func(name string) bool {
		return document.NeedsClient(name) ||
			access.Check(policy.Request{Operation: policy.SendCommand, Document: name}, nil) != nil
	}
	if excluded("") {
		return nil, nil, nil
	}

	all, err := api.Definitions(ctx, fleet.DescribeDefinitionsRequest{Type: documentType})
	if err != nil {
		return nil, nil, err
	}
	stored = slices.DeleteFunc(definitions.Names(all.Definitions), excluded)
	builtIn = slices.DeleteFunc(document.BuiltinNames(), excluded)
	return stored, builtIn, nil
}

const documentType = "Document"

// FindDocument returns a stored or built-in document, NAME or NAME:VERSION. The name of
// a built-in one selects its newest version, which has all parameters.
func FindDocument(ctx context.Context, api *client.Client, reference string) (*fleet.DefinitionView, *document.Document, error) {
	var v *fleet.DefinitionView
	var err error
	if versions := document.BuiltinVersions(reference); versions != nil {
		v, err = commandbuild.BuiltInDocument(fmt.Sprintf("%s:%d", reference, len(versions)))
	} else if definition.BuiltIn(reference) {
		v, err = commandbuild.BuiltInDocument(reference)
	} else {
		v, err = definitions.Find(ctx, api, documentType, reference)
	}
	if err != nil {
		return nil, nil, err
	}

	d, err := document.Parse(v.Bytes())
	return v, d, err
}
