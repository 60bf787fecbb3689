package objects

// This file creates the definition that stores an SSM resource. An SDK repeats a request whose
// response was lost, so each new definition records the request that created it. A repeat then returns
// that definition instead of adding another.

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/shapes"
	"fleet/node/lib/awsjson"
	"fleet/node/operator/definitions"
	"fleet/node/ssm"
)

// Create adds a definition of a kind that has IDs. If its name is taken, it gets a suffix such as
// "-2". A definition that was created with the same client token is returned instead.
func Create(ctx context.Context, c *call.Call, k *Kind, name, token string, f func(ch *Change) error) (*fleet.DefinitionView, error) {
	from := OriginOf(c, token)
	unlock := c.Objects.Lock(name)
	defer unlock()
	return RetryOnConflict(ctx, func() (*fleet.DefinitionView, error) { return tryCreate(ctx, c, k, name, from, f) })
}

// tryCreate makes one attempt of Create.
func tryCreate(ctx context.Context, c *call.Call, k *Kind, name string, from Origin, f func(ch *Change) error) (*fleet.DefinitionView, error) {
	all, err := List(ctx, c, k, metadataOnly)
	if err != nil {
		return nil, err
	}

	// If this request is a retry, an earlier attempt has left its origin in a definition's annotations.
	i := slices.IndexFunc(all, func(v fleet.DefinitionView) bool { return v.Annotations[tokenAnnotation] == from.Token })
	if i >= 0 {
		// Check the operator too, because any editor can forge these annotations.
		if all[i].Annotations[requestAnnotation] != from.Request || all[i].Operator != c.API.Operator() {
			return nil, ErrTokenMismatch
		}
		return Find(ctx, c, k, k.ID(all[i].Name))
	}

	// The free name may have belonged to a deleted definition, whose version numbers then continue.
	free := FreeName(name, definitions.Names(all))
	newest, err := definitions.Newest(ctx, c.API, k.Type, metadataOnly, free)
	if err != nil {
		return nil, err
	}
	old, known := newest[free]
	if known && !old.Removed {
		return nil, ErrEditConflict // someone has taken the name since the listing
	}

	placeholder := &fleet.DefinitionView{Name: free, Version: old.Version, Removed: true}
	return Define(ctx, c, k, placeholder, func(_ *fleet.DefinitionView, ch *Change) error {
		ch.Rename(name)
		ch.Annotate(tokenAnnotation, from.Token)
		ch.Annotate(requestAnnotation, from.Request)
		ch.Annotate(createdAnnotation, ssm.TimeOf(c.API.Time().UnixNano()))
		return f(ch)
	})
}

// FreeName converts an SSM name to a valid fleet name that is not in taken.
func FreeName(name string, taken []string) string {
	if name[0] == '.' || name[0] == '-' {
		name = "_" + name[1:]
	}
	free := name
	for n := 2; slices.Contains(taken, free); n++ {
		suffix := fmt.Sprint("-", n)
		free = name[:min(len(name), MaxName-len(suffix))] + suffix
	}
	return free
}

// An Origin identifies the request that created an object or a part of one, so that a retry
// can be detected.
type Origin struct {
	Token   string `json:",omitempty"` // digests of the client token and of the other fields
	Request string `json:",omitempty"`
}

// OriginOf returns the origin of a request. Without a client token, only the SDK's own retries have the
// same one.
func OriginOf(c *call.Call, token string) Origin {
	fields := maps.Clone(c.Fields)
	delete(fields, "ClientToken")
	return Origin{shapes.ShortDigest(cmp.Or(token, c.RequestID)), shapes.ShortDigest(fields)}
}

// ErrTokenMismatch rejects a request that reuses a client token, but is not a retry.
var ErrTokenMismatch = awsjson.Errorf(awserr.TokenMismatch,
	"the client token was already used with other parameters, or its result has changed since")
