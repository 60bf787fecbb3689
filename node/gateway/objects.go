package gateway

// An SSM resource is a definition with annotations. Its ID is a digest of the definition's name,
// so every gateway and the fleet's events agree on it. That name never changes: SSM's name,
// which can change and need not be unique, is an annotation where the two differ.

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
	"strings"
	"sync"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/awsjson"
	"fleet/node/lib/sleep"
	"fleet/node/operator/definitions"
	"fleet/node/spec/association"
	"fleet/node/spec/definition"
	"fleet/node/spec/window"
	"fleet/node/ssm"
)

// Keys of annotations that all kinds share.
const (
	nameAnnotation    = "Name"
	tokenAnnotation   = "ClientToken"
	requestAnnotation = "Request"
	createdAnnotation = "Created"
)

// Error codes that several kinds share.
const (
	limitExceeded = "ResourceLimitExceededException"
	tokenMismatch = "IdempotentParameterMismatch"
)

const (
	maxEditTries  = 10
	maxName       = 128
	maxKnownNames = 10_000
)

// A kind maps one of SSM's resource types to a definition type.
type kind struct {
	typ      string
	resource string                   // in ARNs
	missing  string                   // the code of the error for an unknown ID
	id       func(name string) string // nil if the name is the ID
}

var (
	parameterKind   = &kind{definition.Parameter, "parameter", "ParameterNotFound", nil}
	documentKind    = &kind{"Document", "document", "InvalidDocument", nil}
	runbookKind     = &kind{fleet.RunbookType, "document", "InvalidDocument", nil}
	baselineKind    = &kind{"Baseline", "patchbaseline", "DoesNotExistException", definition.BaselineID}
	windowKind      = &kind{fleet.WindowType, "maintenancewindow", "DoesNotExistException", window.ID}
	associationKind = &kind{fleet.AssociationType, "association", "AssociationDoesNotExist", association.ID}
)

// withoutARN returns the ID or name in an ARN of any region and account, and other text unchanged.
func (k *kind) withoutARN(text string) string {
	resources := []string{k.resource}
	if k.resource == "document" {
		resources = append(resources, "automation-definition") // as in Terraform's ARN of an Automation document
	}
	for _, resource := range resources {
		if _, id, found := strings.Cut(text, ":"+resource+"/"); found && strings.HasPrefix(text, "arn:") {
			return id
		}
	}
	return text
}

func (k *kind) notFound(id string) error {
	return fleet.CodeErrorf(fleet.NotFound, k.missing, "%s %s does not exist", definitions.TypeName(k.typ), id)
}

// objectIndex caches the names of definitions, to avoid requests to the fleet. An ID is
// derived from the name, so entries never become stale.
type objectIndex struct {
	mu    sync.Mutex
	names map[string]string // by ID

	editing [16]sync.Mutex // locks sharded by name, which serialize this gateway's edits of an object
}

func (x *objectIndex) name(id string) string {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.names[id]
}

func (x *objectIndex) learn(id, name string) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.names == nil || len(x.names) >= maxKnownNames {
		x.names = map[string]string{}
	}
	x.names[id] = name
}

func (x *objectIndex) lock(name string) (unlock func()) {
	mu := &x.editing[int(fleet.Sum([]byte(name))[0])%len(x.editing)]
	mu.Lock()
	return mu.Unlock
}

// list returns the default version of each definition that the caller may read.
func (c *call) list(ctx context.Context, k *kind, contents bool) ([]fleet.DefinitionView, error) {
	found, err := c.api.Definitions(ctx, fleet.DescribeDefinitionsRequest{Type: k.typ, Contents: contents})
	if err != nil {
		return nil, err
	}
	return found.Definitions, nil
}

// listParsed is like list, but parses each definition and fails if one is unreadable, so that
// none is silently omitted.
func listParsed[T any](ctx context.Context, c *call, k *kind, parse func(*fleet.DefinitionView) (T, error)) ([]T, error) {
	stored, err := c.list(ctx, k, true)
	all := make([]T, len(stored))
	for i := range stored {
		if all[i], err = parse(&stored[i]); err != nil {
			return nil, err
		}
	}
	return all, err
}

// nameOf returns the name of the definition with an ID or ARN. It may have been removed since.
func (c *call) nameOf(ctx context.Context, k *kind, id string) (string, error) {
	id = k.withoutARN(id)
	if k.id == nil {
		return id, nil
	}

	// Callers limited by roles bypass the cache, because a permission error would reveal the name.
	if name := c.server.objects.name(id); name != "" && k.id(name) == id && !c.api.Limited() {
		return name, nil
	}

	all, err := c.list(ctx, k, false)
	i := slices.IndexFunc(all, func(v fleet.DefinitionView) bool { return k.id(v.Name) == id })
	if i < 0 {
		return "", cmp.Or(err, k.notFound(id))
	}
	c.server.objects.learn(id, all[i].Name)
	return all[i].Name, nil
}

// find returns the newest version of the definition with an ID or ARN, with its content.
func (c *call) find(ctx context.Context, k *kind, id string) (*fleet.DefinitionView, error) {
	name, err := c.nameOf(ctx, k, id)
	if err != nil {
		return nil, err
	}

	names := []string{name}
	if k == parameterKind {
		if name != id { // id was an ARN, which omits the name's leading slash
			names[0] = "/" + name
		}
		if other := definition.OtherSpelling(names[0]); other != "" {
			names = append(names, other)
		}
	}

	newest, err := definitions.Newest(ctx, c.api, k.typ, true, names...)
	for _, name := range names {
		if v, found := newest[name]; found && !v.Removed {
			return &v, nil
		}
	}
	return nil, cmp.Or(err, k.notFound(id))
}

// A change is what an operation does to a definition. Without Content, it creates no version.
type change struct {
	client.Change
	shapes map[string]reflect.Type // the Go types of the annotations from encodeAnnotation
}

// annotate sets an annotation to text, or to the JSON of another value. An empty value removes it.
func (ch *change) annotate(key string, value any) {
	text, isText := value.(string)
	if !isText {
		text = ch.encodeAnnotation(key, value)
		if slices.Contains([]string{"null", "[]", "{}", "false"}, text) {
			text = ""
		}
	}

	ch.DropAnnotations = slices.DeleteFunc(ch.DropAnnotations, func(dropped string) bool { return dropped == key })
	ch.Annotations[key] = text
	if text == "" {
		delete(ch.Annotations, key)
		ch.DropAnnotations = append(ch.DropAnnotations, key)
	}
}

// dropOptional removes the annotations if the client asked for none of them, and reports whether it did.
func (ch *change) dropOptional() bool {
	for key := range ch.Annotations {
		if key != writeAnnotation && key != fleet.WarningsAnnotation {
			return false
		}
	}
	had := len(ch.Annotations) > 0
	ch.Annotations = nil
	return had
}

// rename sets the name that SSM clients see.
func (ch *change) rename(name string) {
	if name == ch.Name {
		name = ""
	}
	ch.annotate(nameAnnotation, name)
}

// ssmName returns the name that SSM clients see.
func ssmName(v *fleet.DefinitionView) string { return cmp.Or(v.Annotations[nameAnnotation], v.Name) }

// createdAt returns when the gateway created a definition, or else when it was last changed.
func createdAt(v *fleet.DefinitionView) ssm.Time {
	if at := annotation[ssm.Time](v, createdAnnotation); at > 0 && at < math.MaxUint32 { // SDKs fail on a time out of range
		return at
	}
	return timeOf(v.Modified)
}

// annotation returns what annotate stored as JSON, or the zero value if it is absent or damaged.
func annotation[T any](v *fleet.DefinitionView, key string) (value T) {
	if json.Unmarshal([]byte(v.Annotations[key]), &value) != nil {
		return *new(T)
	}
	return value
}

func shortDigest(value any) string { return fleet.Sum([]byte(encode(value))).String()[:32] }

// An origin identifies the request that created an object or a part of one, so that a retry
// can be detected.
type origin struct {
	Token   string `json:",omitempty"` // digests of the client token and of the other fields
	Request string `json:",omitempty"`
}

func (c *call) originOf(token string) origin {
	fields := maps.Clone(c.fields)
	delete(fields, "ClientToken")
	return origin{shortDigest(cmp.Or(token, c.requestID)), shortDigest(fields)}
}

var errTokenMismatch = awsjson.Errorf(tokenMismatch, "the client token was already used with other parameters, or its result has changed since")

// edit changes the definition with an ID, and returns its newest version afterwards. If someone
// else changes it first, edit calls f again.
func (c *call) edit(ctx context.Context, k *kind, id string, f func(old *fleet.DefinitionView, ch *change) error) (*fleet.DefinitionView, error) {
	defer c.server.objects.lock(k.withoutARN(id))()
	return retryOnConflict(ctx, func() (*fleet.DefinitionView, error) {
		old, err := c.find(ctx, k, id)
		if err != nil {
			return nil, err
		}
		return c.define(ctx, k, old, f)
	})
}

// remove deletes the definition with an ID.
func (c *call) remove(ctx context.Context, k *kind, id string) error {
	_, err := c.edit(ctx, k, id, func(_ *fleet.DefinitionView, ch *change) error {
		ch.Remove = true
		return nil
	})
	return err
}

// create adds a definition of a kind that has IDs. If its name is taken, it gets a suffix such as
// "-2". A definition that was created with the same client token is returned instead.
func (c *call) create(ctx context.Context, k *kind, name, token string, f func(ch *change) error) (*fleet.DefinitionView, error) {
	from := c.originOf(token)
	defer c.server.objects.lock(name)()
	return retryOnConflict(ctx, func() (*fleet.DefinitionView, error) {
		all, err := c.list(ctx, k, false)
		if err != nil {
			return nil, err
		}

		i := slices.IndexFunc(all, func(v fleet.DefinitionView) bool { return v.Annotations[tokenAnnotation] == from.Token })
		if i >= 0 {
			// Check the operator too, because any editor can forge these annotations.
			if all[i].Annotations[requestAnnotation] != from.Request || all[i].Operator != c.api.Operator() {
				return nil, errTokenMismatch
			}
			return c.find(ctx, k, k.id(all[i].Name))
		}

		free := freeName(name, definitions.Names(all))
		newest, err := definitions.Newest(ctx, c.api, k.typ, false, free)
		if err != nil {
			return nil, err
		}
		old, known := newest[free]
		if known && !old.Removed {
			return nil, errEditConflict
		}

		// Version numbers continue after a deletion.
		placeholder := &fleet.DefinitionView{Name: free, Version: old.Version, Removed: true}
		return c.define(ctx, k, placeholder, func(_ *fleet.DefinitionView, ch *change) error {
			ch.rename(name)
			ch.annotate(tokenAnnotation, from.Token)
			ch.annotate(requestAnnotation, from.Request)
			ch.annotate(createdAnnotation, ssm.TimeOf(c.api.Time().UnixNano()))
			return f(ch)
		})
	})
}

// freeName converts an SSM name to a valid fleet name that is not in taken.
func freeName(name string, taken []string) string {
	if name[0] == '.' || name[0] == '-' {
		name = "_" + name[1:]
	}
	free := name
	for n := 2; slices.Contains(taken, free); n++ {
		suffix := fmt.Sprint("-", n)
		free = name[:min(len(name), maxName-len(suffix))] + suffix
	}
	return free
}

// define calls f to build a change to old, and commits it. old is the definition's newest
// version, or a placeholder with Removed set if there is none. Only changed annotations are
// sent.
func (c *call) define(ctx context.Context, k *kind, old *fleet.DefinitionView, f func(*fleet.DefinitionView, *change) error) (*fleet.DefinitionView, error) {
	item := fleet.DefineItem{Name: old.Name, Expect: old.Version, Annotations: map[string]string{}}
	ch := &change{Change: client.Change{DefineItem: item}}
	if err := f(old, ch); err != nil {
		return nil, err
	}
	if err := ch.checkAnnotations(k, old); err != nil {
		return nil, err
	}
	if ch.Content != nil && k != parameterKind && len(c.warnings) > 0 {
		ch.annotate(fleet.WarningsAnnotation, fleet.StoredWarnings{Version: old.Version + 1, Texts: c.warnings})
	}

	ch.omitUnchangedAnnotations(old)
	changesMetadata := len(ch.Labels) > 0 || len(ch.Annotations) > 0 || len(ch.DropAnnotations) > 0
	if ch.Content == nil && !ch.Remove && !changesMetadata {
		return old, nil
	}

	_, err := c.api.Define(ctx, k.typ, []client.Change{ch.Change})
	rejected := fleet.KindOf(err) == fleet.Conflict || fleet.KindOf(err) == fleet.Invalid
	// Voters below feature level 5 have no annotations.
	if rejected && len(old.Annotations) == 0 && ch.dropOptional() {
		_, err = c.api.Define(ctx, k.typ, []client.Change{ch.Change})
	}
	if fleet.KindOf(err) == fleet.Conflict {
		return nil, fmt.Errorf("%w: %w", errEditConflict, err)
	}
	if err != nil {
		return nil, err
	}
	return ch.appliedTo(*old, c.api), nil
}

func (ch *change) omitUnchangedAnnotations(old *fleet.DefinitionView) {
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
func (ch *change) appliedTo(v fleet.DefinitionView, api *client.Client) *fleet.DefinitionView {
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
	for _, l := range ch.Labels {
		v.Labels = slices.DeleteFunc(slices.Clone(v.Labels), func(label string) bool { return label == l.Label })
		if l.To == v.Version {
			v.Labels = append(v.Labels, l.Label)
		}
	}
	v.Annotations = annotations
	return &v
}

// errEditConflict makes retryOnConflict try again. SDKs also retry it.
var errEditConflict = fleet.CodeErrorf(fleet.Throttled, awsjson.Throttling, "too many concurrent changes")

// retryOnConflict retries a change while it conflicts with concurrent ones.
func retryOnConflict[T any](ctx context.Context, try func() (T, error)) (T, error) {
	for n := 1; ; n++ {
		done, err := try()
		if !errors.Is(err, errEditConflict) || n == maxEditTries {
			return done, err
		}
		backoff := rand.N(time.Duration(n) * 20 * time.Millisecond)
		if !sleep.For(ctx, backoff) {
			return done, err
		}
	}
}
