package params

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/spec/definition"
)

// List returns the parameters whose names start with prefix, without their values.
func List(ctx context.Context, api *client.Client, prefix string) ([]fleet.DefinitionView, error) {
	found, err := api.Definitions(ctx, fleet.DescribeDefinitionsRequest{Type: definition.Parameter, Path: prefix})
	if err != nil {
		return nil, err
	}
	return found.Definitions, nil
}

// Search returns the parameters whose name or description contains each word of text, in any letter case.
func Search(all []fleet.DefinitionView, text string) []fleet.DefinitionView {
	words := strings.Fields(strings.ToLower(text))
	lacksAWord := func(v fleet.DefinitionView) bool { return !hasAllWords(v, words) }
	return slices.DeleteFunc(slices.Clone(all), lacksAWord)
}

// hasAllWords reports whether each of the lowercase words is in a parameter's name or description.
func hasAllWords(v fleet.DefinitionView, words []string) bool {
	text := strings.ToLower(v.Name + " " + v.Attributes[definition.ParameterDescription])
	for _, word := range words {
		if !strings.Contains(text, word) {
			return false
		}
	}
	return true
}

// WithValues reads up to fleet.MaxNames versions again with their content. Secrets stay
// encrypted, and versions that were deleted meanwhile are left out.
func WithValues(ctx context.Context, api *client.Client, versions []fleet.DefinitionView) ([]fleet.DefinitionView, error) {
	if len(versions) == 0 { // an empty list of names would match all
		return nil, nil
	}
	names := operator.Map(versions, func(v fleet.DefinitionView) string { return fmt.Sprintf("%s:%d", v.Name, v.Version) })
	found, err := api.Definitions(ctx, fleet.DescribeDefinitionsRequest{Type: definition.Parameter, Names: names, Contents: true})
	if err != nil {
		return nil, err
	}
	return found.Definitions, nil
}

// Remove deletes a parameter with all its versions, unless its newest version is not the given one.
func Remove(ctx context.Context, api *client.Client, name string, newest uint32) error {
	change := client.Change{DefineItem: fleet.DefineItem{Name: name, Expect: newest, Remove: true}}
	_, err := api.Define(ctx, definition.Parameter, []client.Change{change})
	return err
}
