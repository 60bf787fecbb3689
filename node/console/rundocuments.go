package console

// This file lists the documents that the form for running a command offers, and describes their
// parameters, from which the page builds its input fields.

import (
	"context"
	"maps"
	"slices"

	"fleet/node/document"
	"fleet/node/operator/run"
)

const runMaxDocuments = 1000

type runDocuments struct {
	Stored, BuiltIn []string
	Omitted         int
}

func runListDocuments(ctx context.Context, c *caller, _ none) (runDocuments, error) {
	stored, builtIn, err := run.Documents(ctx, c.api)
	if err != nil {
		return runDocuments{}, err
	}
	shown := min(len(stored), runMaxDocuments)
	return runDocuments{Stored: stored[:shown], BuiltIn: builtIn, Omitted: len(stored) - shown}, nil
}

type runDocument struct {
	Description     string
	Version, Newest uint32
	Parameters      []runParameter // the required ones first
}

type runParameter struct {
	Name, Type, Description, Pattern string
	Required, Multiline              bool
	Default, Allowed                 []string
}

func runGetDocument(ctx context.Context, c *caller, req struct{ Reference string }) (runDocument, error) {
	v, d, err := run.FindDocument(ctx, c.api, req.Reference)
	if err != nil {
		return runDocument{}, err
	}
	return runDocument{d.Description, v.Version, v.Newest, runParametersOf(d.Parameters)}, nil
}

// runParametersOf returns the required parameters first.
func runParametersOf(all map[string]document.Parameter) []runParameter {
	var required, optional []runParameter
	for _, name := range slices.Sorted(maps.Keys(all)) {
		p := all[name]
		parameter := runParameter{
			Name:        name,
			Type:        string(p.Type),
			Description: p.Description,
			Pattern:     p.AllowedPattern,
			Required:    p.Default == nil,
			Multiline:   p.DisplayType == "textarea",
			Default:     p.DefaultValues(),
			Allowed:     p.AllowedValues,
		}
		if parameter.Required {
			required = append(required, parameter)
		} else {
			optional = append(optional, parameter)
		}
	}
	return append(required, optional...)
}
