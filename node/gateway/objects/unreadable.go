package objects

// SSM's responses cannot mark a list as incomplete, and a tool such as Terraform would take a
// missing object for a deleted one. So unlike the CLI, the gateway fails a request that must
// decode an object of a newer release.

import (
	"encoding/json"
	"fmt"
	"reflect"
	"strings"

	"fleet/node/fleet"
	"fleet/node/gateway/shapes"
	"fleet/node/operator/definitions"
	"fleet/node/spec/definition"
)

// Unreadable returns the error for a stored version that does not parse.
func (k *Kind) Unreadable(v *fleet.DefinitionView, reason error) error {
	u := definition.Unreadable{Noun: definitions.TypeName(k.Type), Name: v.Name, Reason: reason.Error()}
	return u.Err().WithHint("a newer release stored it: upgrade the gateway")
}

// EncodeAnnotation returns the JSON of an annotation's value, and records its type for checkAnnotations.
func (ch *Change) EncodeAnnotation(key string, value any) string {
	if ch.shapes == nil {
		ch.shapes = map[string]reflect.Type{}
	}
	if value != nil {
		ch.shapes[key] = reflect.TypeOf(value)
	}
	return shapes.Encode(value)
}

// checkAnnotations fails if a change would drop newer fields from the JSON annotations of old.
// The client protects only the content.
func (ch *Change) checkAnnotations(k *Kind, old *fleet.DefinitionView) error {
	for key, shape := range ch.shapes {
		describesLastWrite := key == writeAnnotation || key == fleet.WarningsAnnotation
		if describesLastWrite {
			continue
		}

		text := old.Annotations[key]
		if json.Unmarshal([]byte(text), reflect.New(shape).Interface()) != nil {
			continue // absent or damaged, so there is nothing to lose
		}

		strict := json.NewDecoder(strings.NewReader(text))
		strict.DisallowUnknownFields()
		if err := strict.Decode(reflect.New(shape).Interface()); err != nil {
			return k.Unreadable(old, fmt.Errorf("annotation %s: %w", key, err))
		}
	}
	return nil
}
