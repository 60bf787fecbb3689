package console

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/associations"
	"fleet/node/operator/definitions"
	"fleet/node/operator/notifications"
	"fleet/node/operator/params"
	"fleet/node/spec/definition"
)

var parameterRoutes = []Route{
	read("parameters.list", listParameters),
	read("parameters.describe", describeParameter),
	action("parameters.reveal", revealParameter),
	action("parameters.put", putParameter),
	action("parameters.delete", deleteParameter),
}

const (
	maxParameterPaths = 100
	parameterExcerpt  = 80 // characters of a value in a list
)

// A parameterVersion never holds a secret's value, ciphertext or digest. Routes must not
// return a parameter as a fleet.DefinitionView, which does.
type parameterVersion struct {
	Name                       string
	Version, Newest            uint32
	Type, Description, Pattern string
	Labels                     []string
	Operator                   fleet.OperatorName
	Modified                   fleet.Instant
	Removed, Secret            bool
	Value                      string
}

func parameterOf(v fleet.DefinitionView) parameterVersion {
	p := parameterVersion{
		Name:        v.Name,
		Version:     v.Version,
		Newest:      v.Newest,
		Labels:      v.Labels,
		Operator:    v.Operator,
		Modified:    v.Modified,
		Type:        cmp.Or(v.Attributes[definition.ParameterType], definition.TypeString),
		Description: v.Attributes[definition.ParameterDescription],
		Pattern:     v.Attributes[definition.ParameterPattern],
		Removed:     v.Removed,
		Secret:      definitions.IsSecret(v.Attributes),
	}
	if !p.Secret {
		p.Value = v.Content
	}
	return p
}

// briefParameterOf converts a parameter for a list, truncating the value to the start of its
// first line.
func briefParameterOf(v fleet.DefinitionView) parameterVersion {
	p := parameterOf(v)
	whole := strings.TrimSpace(p.Value)
	line, _, _ := strings.Cut(whole, "\n")
	line = fmt.Sprintf("%.*s", parameterExcerpt, strings.TrimSpace(line))
	if line != whole {
		line += "…"
	}
	p.Value = line
	return p
}

type parameterSearch struct {
	Path string // a prefix of names
	Text string // see params.Search
	Page int    // from 0
}

type parameterPath struct {
	Path  string
	Count int
}

type parameterPage struct {
	Parameters []parameterVersion
	Paging     paging
	Paths      []parameterPath // child paths that contain matches
	TotalPaths int
}

func listParameters(ctx context.Context, c *caller, req parameterSearch) (parameterPage, error) {
	all, err := params.List(ctx, c.api, req.Path)
	if err != nil {
		return parameterPage{}, err
	}
	found := params.Search(all, req.Text)

	counts := countByChildPath(found, cmp.Or(req.Path, "/"))
	paths := slices.Sorted(maps.Keys(counts))
	p := parameterPage{TotalPaths: len(paths)}
	for _, path := range first(paths, maxParameterPaths) {
		p.Paths = append(p.Paths, parameterPath{path, counts[path]})
	}

	found, p.Paging = pageOf(found, req.Page, pageSize)
	shown, err := params.WithValues(ctx, c.api, found)
	p.Parameters = operator.Map(shown, briefParameterOf)
	return p, err
}

// countByChildPath counts the parameters below each child path of parent. With the parent "/app/",
// "/app/db/user" counts for "/app/db/", and "/app/port" is not counted.
func countByChildPath(parameters []fleet.DefinitionView, parent string) map[string]int {
	counts := map[string]int{}
	for _, v := range parameters {
		rest, isBelowParent := strings.CutPrefix(v.Name, parent)
		child, _, isInChildPath := strings.Cut(rest, "/")
		if isBelowParent && isInChildPath {
			counts[parent+child+"/"]++
		}
	}
	return counts
}

type parameterDetail struct {
	Selected, Newest parameterVersion
	Versions         []parameterVersion // newest first
}

// describeParameter takes NAME or NAME:VERSION.
func describeParameter(ctx context.Context, c *caller, req definitionName) (parameterDetail, error) {
	v, err := definitions.Find(ctx, c.api, definition.Parameter, req.Name)
	if err != nil {
		return parameterDetail{}, err
	}
	all, err := definitions.Versions(ctx, c.api, definition.Parameter, v.Name)
	if err != nil {
		return parameterDetail{}, err
	}

	slices.Reverse(all)
	return parameterDetail{Selected: parameterOf(*v), Newest: parameterOf(all[0]), Versions: operator.Map(all, briefParameterOf)}, nil
}

type parameterValue struct{ Value string }

// revealParameter is the only route that returns a secret. The voters record the read.
func revealParameter(ctx context.Context, c *caller, req definitionVersion) (parameterValue, error) {
	const noPath, decrypt = "", true
	reference := fmt.Sprintf("%s:%d", req.Name, req.Version)
	found, err := params.Get(ctx, c.api, noPath, []string{reference}, decrypt)
	if err != nil {
		return parameterValue{}, err
	}
	return parameterValue{found[0].Content}, nil
}

type parameterChange struct {
	definitionVersion          // the version to replace; 0 creates the parameter
	Type, Description, Pattern string
	Value                      *string // nil keeps that version's value
}

type parameterChanged struct {
	definitions.PutResult
	Warnings []fleet.Warning
}

// store creates the version, and reports whether it is a secret.
func (req parameterChange) store(ctx context.Context, api *client.Client) (done []definitions.PutResult, secret bool, err error) {
	if req.Value == nil {
		if req.Type != definition.TypeSecureString { // the current value may be a secret, so reuse it only for a SecureString
			return nil, false, operator.Usagef("the value is empty")
		}
		done, err = params.PutSecretAttributes(ctx, api, req.Name, req.Version, req.Description, req.Pattern)
		return done, true, err
	}

	items := []client.Change{definitions.NewVersion(req.Name, []byte(*req.Value), nil)}
	attributes := map[string]string{
		definition.ParameterType:        req.Type,
		definition.ParameterDescription: req.Description,
		definition.ParameterPattern:     req.Pattern,
	}
	if err := params.Prepare(items, attributes); err != nil {
		return nil, false, err
	}

	done, err = params.Put(ctx, api, items, params.PutOptions{IfVersion: &req.Version})
	return done, definitions.IsSecret(items[0].Attributes), err
}

func putParameter(ctx context.Context, c *caller, req parameterChange) (parameterChanged, error) {
	done, secret, err := req.store(ctx, c.api)
	if req.Version == 0 && fleet.KindOf(err) == fleet.Conflict {
		return parameterChanged{}, fleet.Errorf(fleet.Conflict, "parameter %s already exists", req.Name).
			WithHint("choose another name, or open that parameter and edit it")
	}
	if fleet.LooksLikeSecret.In(err) {
		return parameterChanged{}, fleet.Errorf(fleet.Invalid, "%v", err).Because(fleet.LooksLikeSecret).
			WithHint("choose the type SecureString, or confirm that it is not a secret")
	}
	if err != nil {
		return parameterChanged{}, err
	}

	warnings := definitions.PinWarnings(ctx, c.api, definition.Parameter, done)
	if secret {
		warnings = append(warnings, params.PlaintextWarnings(ctx, c.api, req.Name)...)
	}
	return parameterChanged{done[0], warnings}, nil
}

// deleteParameter deletes a parameter, and returns a warning for each association or
// notification that stops working as a result.
func deleteParameter(ctx context.Context, c *caller, req definitionVersion) (result struct{ Warnings []fleet.Warning }, _ error) {
	newProblems := definitions.WatchProblems(ctx, c.api, func(ctx context.Context, api *client.Client) []fleet.Warning {
		return append(associations.Problems(ctx, api), notifications.Problems(ctx, api)...)
	})
	if err := params.Remove(ctx, c.api, req.Name, req.Version); err != nil {
		return result, err
	}
	result.Warnings = newProblems()
	return result, nil
}
