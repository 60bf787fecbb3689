package definitionapi

import (
	"context"

	"fleet/node/api/apicall"
	"fleet/node/api/paging"
	"fleet/node/api/scope"
	"fleet/node/command/ssmview"
	"fleet/node/feature/keyring"
	"fleet/node/fleet"
	"fleet/node/spec/definition"
	"fleet/raftfsm/state"
)

const (
	definitionsPage = 1000
	definitionsSize = 4 << 20 // a page ends before its contents would exceed this many bytes
)

// DescribeDefinitions reads definitions of every type.
func (h *Handlers) DescribeDefinitions(_ context.Context, c *apicall.Call, store *state.Store,
	req *fleet.DescribeDefinitionsRequest) (*fleet.DescribeDefinitionsResult, error) {
	if _, err := definition.ByName(req.Type); err != nil {
		return nil, err
	}
	size, err := paging.Size(req.MaxResults, 1, definitionsPage)
	if err != nil {
		return nil, err
	}
	if len(req.Names) > fleet.MaxNames {
		return nil, fleet.Errorf(fleet.Invalid, "%d names exceed the limit of %d", len(req.Names), fleet.MaxNames)
	}

	if len(req.Names) > 0 {
		return namedDefinitions(c.Scope, store, req)
	}
	return definitionPage(c, store, req, size)
}

// namedDefinitions returns the definitions in req.Names, without pagination.
func namedDefinitions(sc *scope.Scope, store *state.Store,
	req *fleet.DescribeDefinitionsRequest) (*fleet.DescribeDefinitionsResult, error) {
	result := &fleet.DescribeDefinitionsResult{Definitions: []fleet.DefinitionView{}}
	for _, asked := range req.Names {
		name, selector := fleet.CutSelector(asked)
		d, err := sc.Definition(req.Type, name)
		switch {
		case err != nil:
			return nil, err
		case d == nil:
			result.Missing = append(result.Missing, asked)
		case req.Versions:
			result.Definitions = append(result.Definitions, visibleVersions(sc, store, d, req.Contents)...)
		default:
			v := d.Select(selector)
			if v == nil && selector == fleet.SelectNewest {
				v = d.Newest() // writers need to see that it was removed
			}
			if v == nil || !sc.SeesVersion(d, v) {
				result.Missing = append(result.Missing, asked)
				continue
			}
			result.Definitions = append(result.Definitions, viewOfDefinition(store, d, v, req.Contents))
		}
	}
	return result, nil
}

// visibleVersions describes every version of a definition that the caller may read.
func visibleVersions(sc *scope.Scope, store *state.Store, d *fleet.Definition, content bool) []fleet.DefinitionView {
	var views []fleet.DefinitionView
	for i := range d.Versions {
		v := &d.Versions[i]
		if !sc.SeesVersion(d, v) {
			continue
		}

		view := viewOfDefinition(store, d, v, content)
		if v != d.Newest() {
			view.Annotations = nil // they belong to the definition, so they are sent once
		}
		views = append(views, view)
	}
	return views
}

// definitionPage returns up to size definitions below req.Path, each in its default version.
func definitionPage(c *apicall.Call, store *state.Store, req *fleet.DescribeDefinitionsRequest,
	size int) (*fleet.DescribeDefinitionsResult, error) {
	after, err := paging.Key(req.NextToken)
	if err != nil {
		return nil, err
	}
	if err := c.Scope.CheckPath(req.Type, req.Path); err != nil {
		return nil, err
	}

	result := &fleet.DescribeDefinitionsResult{Definitions: []fleet.DefinitionView{}}

	// On the first page, tell an older client about the definitions that it cannot ask for.
	if level, known := c.DeclaredLevel(); known && req.NextToken == "" {
		result.Unsupported = unsupportedDefinitions(store, c.Scope, level)
	}

	const noLimit = 0 // some are skipped below, so the store cannot tell how many fill a page
	bytes := 0
	for _, d := range store.Definitions(req.Type, req.Path, after, noLimit) {
		v := d.Select("") // the default version
		if v == nil || !c.Scope.SeesDefinition(d.Type, d.Name) {
			continue
		}

		// Annotation values are often JSON, which grows when escaped.
		bytes += 2 * fleet.AnnotationBytes(d.Annotations)
		if req.Contents {
			bytes += len(store.DefinedContent(v.Content))
		}

		// The first definition always fits, so that every page makes progress.
		n := len(result.Definitions)
		tooLarge := n > 0 && bytes > definitionsSize
		if n == size || tooLarge {
			result.NextToken = paging.Token(result.Definitions[n-1].Name)
			break
		}
		result.Definitions = append(result.Definitions, viewOfDefinition(store, d, v, req.Contents))
	}
	return result, nil
}

func viewOfDefinition(store *state.Store, d *fleet.Definition, v *fleet.DefinitionVersion, content bool) fleet.DefinitionView {
	view := ssmview.Definition(store.View, d, v, content)
	view.GrantStatus = grantStatus(store, d, v)
	return view
}

// grantStatus returns whether a grant is active or dormant, or "" unless v is the newest version of one.
func grantStatus(store *state.Store, d *fleet.Definition, v *fleet.DefinitionVersion) string {
	switch {
	case d.Type != fleet.GrantType || v.Removed || v.N != d.Newest().N:
		return ""
	case keyring.IsGrantInactive(store, d):
		return fleet.GrantDormant
	}
	return fleet.GrantActive
}

// unsupportedDefinitions returns the visible definitions that a folder can hold, but whose types
// are above a feature level. A client cannot ask for a type that it does not know, so without
// this list its export would look complete.
func unsupportedDefinitions(store *state.Store, s *scope.Scope, level uint32) (all []fleet.UnsupportedDefinition) {
	for _, t := range definition.Types {
		knownToClient := t.Level <= level
		exportable := t.Dir != ""
		if knownToClient || !exportable {
			continue
		}

		listed := 0
		for _, d := range store.DefinitionsOfType(t.Name) {
			if d.Newest().Removed || !s.SeesDefinition(d.Type, d.Name) {
				continue
			}

			all = append(all, fleet.UnsupportedDefinition{Noun: t.Noun, Kind: t.Kind, Name: d.Name})
			listed++
			if listed == fleet.MaxNames {
				break
			}
		}
	}
	return all
}
