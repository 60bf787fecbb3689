package objects

// This file changes a definition, which is the series of numbered versions that stores an SSM
// resource. Its annotations hold the fields that fleet's own format lacks. A change names the version
// that it expects to be the newest, and is built again if another writer came first.

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/gateway/call"
	"fleet/node/lib/awsjson"
	"fleet/node/lib/sleep"
)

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

// Rename sets the name that SSM clients see.
func (ch *Change) Rename(name string) {
	if name == ch.Name {
		name = ""
	}
	ch.Annotate(nameAnnotation, name)
}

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

	if err := ch.commit(ctx, c.API, k); err != nil {
		return nil, err
	}
	WarnOfOtherRegion(c, old)
	return ch.appliedTo(*old, c.API), nil
}

// commit sends the change to the fleet.
func (ch *Change) commit(ctx context.Context, api *client.Client, k *Kind) error {
	_, err := api.Define(ctx, k.Type, []client.Change{ch.Change})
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
