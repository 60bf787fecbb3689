// Package objects stores SSM's resources as fleet definitions. What SSM has and fleet's formats lack is
// kept in annotations.
//
// A definition is a named series of numbered versions, and a deletion is recorded as one more version.
// Writes are optimistic: a change names the version that it expects to be the newest, and is built
// again from a fresh read if another writer came first.
//
// A resource's ID is a digest of the definition's name, so every gateway and the fleet's events agree on
// it. That name never changes: SSM's name, which can change and need not be unique, is an annotation where
// the two differ.
package objects

import (
	"cmp"
	"context"
	"encoding/json"
	"math"
	"slices"

	"fleet/node/fleet"
	"fleet/node/gateway/call"
	"fleet/node/gateway/shapes"
	"fleet/node/operator/definitions"
	"fleet/node/spec/definition"
	"fleet/node/ssm"
)

// Keys of annotations that all kinds share.
const (
	nameAnnotation    = "Name"
	tokenAnnotation   = "ClientToken"
	requestAnnotation = "Request"
	createdAnnotation = "Created"
)

const (
	// MaxEditTries limits how often a change is tried while it conflicts with others.
	MaxEditTries = 10
	// MaxName is the length limit of a definition's name.
	MaxName = 128
)

// Values for the argument "contents" of lookups.
const (
	withContents = true
	metadataOnly = false
)

// SessionPreferences is the name of the session document that has the settings for all sessions.
const SessionPreferences = "SSM-SessionManagerRunShell"

// List returns the default version of each definition that the caller may read.
func List(ctx context.Context, c *call.Call, k *Kind, contents bool) ([]fleet.DefinitionView, error) {
	found, err := c.API.Definitions(ctx, fleet.DescribeDefinitionsRequest{Type: k.Type, Contents: contents})
	if err != nil {
		return nil, err
	}
	return found.Definitions, nil
}

// ListParsed is like List, but parses each definition and fails if one is unreadable, so that
// none is silently omitted.
func ListParsed[T any](ctx context.Context, c *call.Call, k *Kind, parse func(*fleet.DefinitionView) (T, error)) ([]T, error) {
	stored, err := List(ctx, c, k, withContents)
	if err != nil {
		return nil, err
	}

	all := make([]T, len(stored))
	for i := range stored {
		if all[i], err = parse(&stored[i]); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// NameOf returns the name of the definition with an ID or ARN. It may have been removed since.
func NameOf(ctx context.Context, c *call.Call, k *Kind, id string) (string, error) {
	id = k.WithoutARN(id)
	if k.ID == nil {
		return id, nil
	}

	// An ID is a digest, so finding its name takes a search of all definitions, whose result is cached.
	// All callers share that cache. Those limited by roles bypass it, because a later permission error
	// would reveal a name that they may not read.
	if name := c.Objects.Name(id); name != "" && k.ID(name) == id && !c.API.Limited() {
		return name, nil
	}

	all, err := List(ctx, c, k, metadataOnly)
	if err != nil {
		return "", err
	}
	i := slices.IndexFunc(all, func(v fleet.DefinitionView) bool { return k.ID(v.Name) == id })
	if i < 0 {
		return "", k.NotFound(id)
	}
	c.Objects.Learn(id, all[i].Name)
	return all[i].Name, nil
}

// Find returns the newest version of the definition with an ID or ARN, with its content.
func Find(ctx context.Context, c *call.Call, k *Kind, id string) (*fleet.DefinitionView, error) {
	name, err := NameOf(ctx, c, k, id)
	if err != nil {
		return nil, err
	}

	names := []string{name}
	if k == Parameter {
		fromARN := name != id
		names = parameterSpellings(name, fromARN)
	}

	newest, err := definitions.Newest(ctx, c.API, k.Type, withContents, names...)
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		if v, found := newest[name]; found && !v.Removed {
			return &v, nil
		}
	}
	return nil, k.NotFound(id)
}

// parameterSpellings returns the names under which a parameter may be stored. In SSM, "name" and
// "/name" are the same parameter, and fleet may have stored either.
func parameterSpellings(name string, fromARN bool) []string {
	if fromARN { // an ARN omits the name's leading slash
		name = "/" + name
	}
	if other := definition.OtherSpelling(name); other != "" {
		return []string{name, other}
	}
	return []string{name}
}

// SSMName returns the name that SSM clients see.
func SSMName(v *fleet.DefinitionView) string {
	return cmp.Or(v.Annotations[nameAnnotation], v.Name)
}

// CreatedAt returns when the gateway created a definition, or else when it was last changed.
func CreatedAt(v *fleet.DefinitionView) ssm.Time {
	if at := Annotation[ssm.Time](v, createdAnnotation); at > 0 && at < math.MaxUint32 { // SDKs fail on a time out of range
		return at
	}
	return shapes.TimeOf(v.Modified)
}

// Annotation returns what Annotate stored as JSON, or the zero value if it is absent or damaged.
func Annotation[T any](v *fleet.DefinitionView, key string) (value T) {
	if json.Unmarshal([]byte(v.Annotations[key]), &value) != nil {
		return *new(T)
	}
	return value
}
