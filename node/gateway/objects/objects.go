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
	"errors"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"reflect"
	"slices"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/shapes"
	"fleet/node/lib/awsjson"
	"fleet/node/lib/sleep"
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

	// In SSM, "name" and "/name" are the same parameter, and fleet may have stored either.
	names := []string{name}
	if k == Parameter {
		if name != id { // id was an ARN, which omits the name's leading slash
			names[0] = "/" + name
		}
		if other := definition.OtherSpelling(names[0]); other != "" {
			names = append(names, other)
		}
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

// A Change is what an operation does to a definition. Without Content, it creates no version.
type Change struct {
	client.Change
	shapes map[string]reflect.Type // the Go types of the annotations from EncodeAnnotation
}

// Annotate sets an annotation to text, or to the JSON of another value. An empty value removes it.
func (ch *Change) Annotate(key string, value any) {
	text, isText := value.(string)
	if !isText {
		text = ch.EncodeAnnotation(key, value)
		if slices.Contains([]string{"null", "[]", "{}", "false"}, text) {
			text = ""
		}
	}

	// A key is either set or dropped, and the last call for it wins.
	ch.DropAnnotations = slices.DeleteFunc(ch.DropAnnotations, func(dropped string) bool { return dropped == key })
	ch.Annotations[key] = text
	if text == "" {
		delete(ch.Annotations, key)
		ch.DropAnnotations = append(ch.DropAnnotations, key)
	}
}

// dropOptional removes the annotations if all of them are the gateway's own bookkeeping, without
// which the change still does what the client asked for. It reports whether it removed any.
func (ch *Change) dropOptional() bool {
	for key := range ch.Annotations {
		if key != writeAnnotation && key != regionAnnotation && key != fleet.WarningsAnnotation {
			return false
		}
	}
	had := len(ch.Annotations) > 0
	ch.Annotations = nil
	return had
}

// Rename sets the name that SSM clients see.
func (ch *Change) Rename(name string) {
	if name == ch.Name {
		name = ""
	}
	ch.Annotate(nameAnnotation, name)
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

// Edit changes the definition with an ID, and returns its newest version afterwards. If someone
// else changes it first, Edit calls f again.
func Edit(
	ctx context.Context, c *call.Call, k *Kind, id string, f func(old *fleet.DefinitionView, ch *Change) error,
) (*fleet.DefinitionView, error) {
	unlock := c.Objects.Lock(k.WithoutARN(id))
	defer unlock()
	return RetryOnConflict(ctx, func() (*fleet.DefinitionView, error) {
		old, err := Find(ctx, c, k, id)
		if err != nil {
			return nil, err
		}
		return Define(ctx, c, k, old, f)
	})
}

// Remove deletes the definition with an ID.
func Remove(ctx context.Context, c *call.Call, k *Kind, id string) error {
	_, err := Edit(ctx, c, k, id, func(_ *fleet.DefinitionView, ch *Change) error {
		ch.Remove = true
		return nil
	})
	return err
}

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

// Define calls f to build a change to old, and commits it. old is the definition's newest
// version, or a placeholder with Removed set if there is none. Only changed annotations are
// sent.
func Define(
	ctx context.Context, c *call.Call, k *Kind, old *fleet.DefinitionView, f func(*fleet.DefinitionView, *Change) error,
) (*fleet.DefinitionView, error) {
	item := fleet.DefineItem{Name: old.Name, Expect: old.Version, Annotations: map[string]string{}}
	ch := &Change{Change: client.Change{DefineItem: item}}
	if err := f(old, ch); err != nil {
		return nil, err
	}
	if err := ch.checkAnnotations(k, old); err != nil {
		return nil, err
	}
	if ch.Content != nil && k != Parameter && len(c.Warnings()) > 0 {
		ch.Annotate(fleet.WarningsAnnotation, fleet.StoredWarnings{Version: old.Version + 1, Texts: c.Warnings()})
	}

	ch.omitUnchangedAnnotations(old)
	changesMetadata := len(ch.Labels) > 0 || len(ch.Annotations) > 0 || len(ch.DropAnnotations) > 0
	if ch.Content == nil && !ch.Remove && !changesMetadata {
		return old, nil
	}

	if err := ch.commit(ctx, c.API, k, old); err != nil {
		return nil, err
	}
	WarnOfOtherRegion(c, old)
	return ch.appliedTo(*old, c.API), nil
}

// commit sends the change to the fleet. It can remove optional annotations from ch.
func (ch *Change) commit(ctx context.Context, api *client.Client, k *Kind, old *fleet.DefinitionView) error {
	_, err := api.Define(ctx, k.Type, []client.Change{ch.Change})

	// Voters below feature level 5 reject annotations. That can be the cause only if the definition
	// has none yet. In that case, try again without them, unless the client asked for one.
	rejected := fleet.KindOf(err) == fleet.Conflict || fleet.KindOf(err) == fleet.Invalid
	if rejected && len(old.Annotations) == 0 {
		if dropped := ch.dropOptional(); dropped {
			_, err = api.Define(ctx, k.Type, []client.Change{ch.Change})
		}
	}

	if fleet.KindOf(err) == fleet.Conflict {
		return fmt.Errorf("%w: %w", ErrEditConflict, err)
	}
	return err
}

func (ch *Change) omitUnchangedAnnotations(old *fleet.DefinitionView) {
	maps.DeleteFunc(ch.Annotations, func(key, value string) bool {
		was, has := old.Annotations[key]
		return has && was == value
	})
	ch.DropAnnotations = slices.DeleteFunc(ch.DropAnnotations, func(key string) bool {
		_, has := old.Annotations[key]
		return !has
	})
}

// appliedTo returns the newest version after a change, without reading it back.
func (ch *Change) appliedTo(v fleet.DefinitionView, api *client.Client) *fleet.DefinitionView {
	annotations := map[string]string{}
	maps.Copy(annotations, v.Annotations)
	maps.Copy(annotations, ch.Annotations)
	maps.DeleteFunc(annotations, func(key, _ string) bool { return slices.Contains(ch.DropAnnotations, key) })

	if ch.Content != nil {
		v = fleet.DefinitionView{
			Name:       v.Name,
			Version:    v.Version + 1,
			Newest:     v.Version + 1,
			SHA256:     fleet.Sum(ch.Content).String(),
			Attributes: ch.Attributes,
			Operator:   api.Operator(),
			Modified:   fleet.InstantOf(api.Time().UnixNano()),
		}
		v.SetBytes(ch.Content)
	}

	// A label is on one version at a time, so v has a moved label only if it is the destination.
	for _, l := range ch.Labels {
		v.Labels = slices.DeleteFunc(slices.Clone(v.Labels), func(label string) bool { return label == l.Label })
		if l.To == v.Version {
			v.Labels = append(v.Labels, l.Label)
		}
	}
	v.Annotations = annotations
	return &v
}

// ErrEditConflict makes RetryOnConflict try again. SDKs also retry it.
var ErrEditConflict = fleet.CodeErrorf(fleet.Throttled, awsjson.Throttling, "too many concurrent changes")

// RetryOnConflict retries a change while it conflicts with concurrent ones.
func RetryOnConflict[T any](ctx context.Context, try func() (T, error)) (T, error) {
	for n := 1; ; n++ {
		done, err := try()
		if !errors.Is(err, ErrEditConflict) || n == MaxEditTries {
			return done, err
		}
		backoff := rand.N(time.Duration(n) * 20 * time.Millisecond)
		if !sleep.For(ctx, backoff) {
			return done, err
		}
	}
}
