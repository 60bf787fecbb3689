package objects

import (
	"testing"

	"fleet/node/fleet"
)

func TestAnnotationsKeepNewerFields(t *testing.T) {
	const key = "target:web"
	for stored, refused := range map[string]bool{
		``:                             false,
		`damaged`:                      false,
		`{"Name":"web"}`:               false,
		`{"Name":"web","Future":true}`: true,
	} {
		ch := new(Change)
		ch.EncodeAnnotation(key, struct{ Name string }{})

		err := ch.checkAnnotations(Window, &fleet.DefinitionView{Name: "nightly", Annotations: map[string]string{key: stored}})
		if fleet.NewerObject.In(err) != refused {
			t.Errorf("replacing %q: got %v, want it refused: %t", stored, err, refused)
		}
	}
}

func TestCreationTimeOutOfRange(t *testing.T) {
	if at := CreatedAt(&fleet.DefinitionView{Modified: 5, Annotations: map[string]string{createdAnnotation: "1e300"}}); at != 5 {
		t.Errorf("got %v, want the time of the last change", at)
	}
}
