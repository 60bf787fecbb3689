// Package definitions reads and changes versioned definitions: documents, parameters,
// grants, rules and baselines.
package definitions

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/spec/bind"
	"fleet/node/spec/definition"
	"fleet/node/spec/nodeset"
)

// Noun returns the word for a definition type in messages and CLI commands.
func Noun(typ string) string {
	if typ == definition.Parameter {
		return "param"
	}
	return strings.ToLower(typ)
}

// FindExact is Find without the alternative spelling of a parameter's name.
func FindExact(ctx context.Context, api *client.Client, typ, asked string) (*fleet.DefinitionView, error) {
	return lookUp(ctx, api, typ, asked, false)
}

// Find finds one version for reading. As in SSM, a top-level parameter is
// found with or without its leading slash.
func Find(ctx context.Context, api *client.Client, typ string, asked string) (*fleet.DefinitionView, error) {
	return lookUp(ctx, api, typ, asked, typ == definition.Parameter)
}

// lookUp finds one version. If the name does not exist, the error suggests
// a similar one.
func lookUp(ctx context.Context, api *client.Client, typ string, asked string, eitherSpelling bool) (*fleet.DefinitionView, error) {
	found, err := api.Definitions(ctx, fleet.DescribeDefinitionsRequest{Type: typ, Names: []string{asked}, Contents: true})
	if err != nil {
		return nil, err
	}
	if len(found.Definitions) == 1 && !found.Definitions[0].Removed {
		return &found.Definitions[0], nil
	}
	name, selector := fleet.CutSelector(asked)
	noun := Noun(typ)
	list := fmt.Sprintf("see which there are: fleet %s ls", noun)
	all, err := api.Definitions(ctx, fleet.DescribeDefinitionsRequest{Type: typ})
	if err != nil {
		return nil, err
	}
	var names []string
	for _, v := range all.Definitions {
		names = append(names, v.Name)
	}
	if slices.Contains(names, name) {
		return nil, fleet.Errorf(fleet.NotFound, "%s %s has no version %q", noun, name, selector).
			WithHint("see which there are: fleet %s versions %s", noun, name)
	}
	if other := definition.OtherSpelling(name); eitherSpelling && slices.Contains(names, other) {
		return lookUp(ctx, api, typ, other+asked[len(name):], false)
	}
	if s := nodeset.Nearest(names, name); s != "" {
		list = fmt.Sprintf("did you mean %s? %s", s, list)
	}
	missing := fleet.Errorf(fleet.NotFound, "there is no %s %q", noun, name).WithHint("%s", list)
	if len(found.Definitions) == 1 {
		missing.Err = ErrRemoved
	}
	return nil, missing
}

// ErrRemoved is in the chain of errors about a definition that there was.
var ErrRemoved = errors.New("") // no text, so that it adds nothing to the message

// Store returns the fleet's definitions as the binder reads them.
func Store(ctx context.Context, api *client.Client) bind.Store { return store{ctx, api} }

type store struct {
	ctx context.Context
	api *client.Client
}

func (s store) Find(typ, reference string) (*fleet.DefinitionView, error) {
	return Find(s.ctx, s.api, typ, reference)
}
