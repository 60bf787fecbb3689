package gateway

import (
	"testing"

	"fleet/node/fleet"
)

func TestAnnotationsKeepNewerFields(t *testing.T) {
	const key = windowTargetPrefix + "web"
	for stored, refused := range map[string]bool{
		``:                             false,
		`damaged`:                      false,
		`{"Name":"web"}`:               false,
		`{"Name":"web","Future":true}`: true,
	} {
		ch := new(change)
		ch.encodeAnnotation(key, windowTargetNote{})

		err := ch.checkAnnotations(windowKind, &fleet.DefinitionView{Name: "nightly", Annotations: map[string]string{key: stored}})
		if fleet.NewerObject.In(err) != refused {
			t.Errorf("replacing %q: got %v, want it refused: %t", stored, err, refused)
		}
	}
}
