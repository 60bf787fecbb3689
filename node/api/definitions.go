package api

import (
	"context"

	"fleet/node/api/client"
	"fleet/node/api/paging"
	"fleet/node/command/ssmview"
	"fleet/node/fleet"
	"fleet/node/spec/definition"
	"fleet/raftfsm/state"
)

const (
	definitionsPage = 1000
	definitionsSize = 4 << 20 // a page ends before its contents would exceed this many bytes
)

// describeDefinitions reads definitions of every type.
func describeDefinitions(_ context.Context, c *call, store *state.Store,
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
		return c.namedDefinitions(store, req)
	}
	return c.definitionPage(store, req, size)
}

// namedDefinitions returns the definitions in req.Names, without pagination.
func (c *call) namedDefinitions(store *state.Store,
	req *fleet.DescribeDefinitionsRequest) (*fleet.DescribeDefinitionsResult, error) {
	result := &fleet.DescribeDefinitionsResult{Definitions: []fleet.DefinitionView{}}
	for _, asked := range req.Names {
		name, selector := fleet.CutSelector(asked)
		d, err := c.scope.Definition(req.Type, name)
		switch {
		case err != nil:
			return nil, err
		case d == nil:
			result.Missing = append(result.Missing, asked)
		case req.Versions:
			result.Definitions = append(result.Definitions, c.visibleVersions(store, d, req.Contents)...)
		default:
			v := d.Select(selector)
			if v == nil && selector == fleet.SelectNewest {
				v = d.Newest() // writers need to see that it was removed
			}
			if v == nil || !c.scope.SeesVersion(d, v) {
				result.Missing = append(result.Missing, asked)
				continue
			}
			result.Definitions = append(result.Definitions, viewOfDefinition(store, d, v, req.Contents))
		}
	}
	return result, nil
}

// visibleVersions describes every version of a definition that the caller may read.
func (c *call) visibleVersions(store *state.Store, d *fleet.Definition, content bool) []fleet.DefinitionView {
	var views []fleet.DefinitionView
	for i := range d.Versions {
		v := &d.Versions[i]
		if !c.scope.SeesVersion(d, v) {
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
func (c *call) definitionPage(store *state.Store, req *fleet.DescribeDefinitionsRequest,
	size int) (*fleet.DescribeDefinitionsResult, error) {
	after, err := paging.Key(req.NextToken)
	if err != nil {
		return nil, err
	}
	if err := c.scope.CheckPath(req.Type, req.Path); err != nil {
		return nil, err
	}

	result := &fleet.DescribeDefinitionsResult{Definitions: []fleet.DefinitionView{}}
	if level, known := c.callerLevel(); known && req.NextToken == "" {
		result.Unsupported = unsupportedDefinitions(store, c.scope, level)
	}

	bytes := 0
	for _, d := range store.Definitions(req.Type, req.Path, after, 0) {
		v := d.Select("")
		if v == nil || !c.scope.SeesDefinition(d.Type, d.Name) || c.cannotList(store, d, v) {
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

// cannotList reports whether a version is a baseline that no host uses, and the caller is older than
// release 0.4.0. It would fail to parse the baseline, and could then not patch any host.
func (c *call) cannotList(store *state.Store, d *fleet.Definition, v *fleet.DefinitionVersion) bool {
	if d.Type != "Baseline" || c.header.Get(client.LevelHeader) != "" {
		return false
	}
	b, err := definition.ParseBaseline(store.DefinedContent(v.Content))
	return err == nil && !definition.Patchable(b.OperatingSystem)
}
