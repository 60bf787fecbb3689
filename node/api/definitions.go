package api

import (
	"context"

	"fleet/node/api/client"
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
	size, err := pageSize(req.MaxResults, 1, definitionsPage)
	if err != nil {
		return nil, err
	}
	result := &fleet.DescribeDefinitionsResult{Definitions: []fleet.DefinitionView{}}
	if len(req.Names) > fleet.MaxNames {
		return nil, fleet.Errorf(fleet.Invalid, "%d names exceed the limit of %d", len(req.Names), fleet.MaxNames)
	}
	for _, asked := range req.Names {
		name, selector := fleet.CutSelector(asked)
		d, err := c.scope.definition(req.Type, name)
		switch {
		case err != nil:
			return nil, err
		case d == nil:
			result.Missing = append(result.Missing, asked)
		case req.Versions:
			for i := range d.Versions {
				if v := &d.Versions[i]; c.scope.seesVersion(d, v) {
					view := viewOfDefinition(store, d, v, req.Contents)
					if v != d.Newest() {
						view.Annotations = nil
					}
					result.Definitions = append(result.Definitions, view)
				}
			}
		default:
			v := d.Select(selector)
			if v == nil && selector == fleet.SelectNewest {
				v = d.Newest() // writers need to see that it was removed
			}
			if v == nil || !c.scope.seesVersion(d, v) {
				result.Missing = append(result.Missing, asked)
				continue
			}
			result.Definitions = append(result.Definitions, viewOfDefinition(store, d, v, req.Contents))
		}
	}
	if len(req.Names) > 0 {
		return result, nil
	}
	after, err := pageKey(req.NextToken)
	if err != nil {
		return nil, err
	}
	if err := c.scope.checkPath(req.Type, req.Path); err != nil {
		return nil, err
	}

	if level, known := c.callerLevel(); known && req.NextToken == "" {
		result.Unsupported = unsupportedDefinitions(store, c.scope, level)
	}

	bytes := 0
	for _, d := range store.Definitions(req.Type, req.Path, after, 0) {
		v := d.Select("")
		if v == nil || !c.scope.seesDefinition(d.Type, d.Name) || c.cannotList(store, d, v) {
			continue
		}
		if bytes += 2 * fleet.AnnotationBytes(d.Annotations); req.Contents { // annotation values are often JSON, which grows when escaped
			bytes += len(store.DefinedContent(v.Content))
		}
		if n := len(result.Definitions); n == size || n > 0 && bytes > definitionsSize {
			result.NextToken = pageToken(result.Definitions[n-1].Name)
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
