package wire

import (
	"encoding/json"
	"errors"
	"reflect"
	"strings"
)

// inReleasedWords makes a type error name its field as Go 1.26 did, with which releases up to 0.5.0
// were built. The text can become part of a runbook's record, which voters of different releases
// must compute alike. Other errors are returned unchanged.
//
// Go 1.27 names the outermost struct, and a path with indexes and map keys: request.Targets.0.Key.
// Go 1.26 named the innermost struct, and only fields: target.Targets.Key.
func inReleasedWords(err error, root reflect.Type) error {
	mistyped, ok := errors.AsType[*json.UnmarshalTypeError](err)
	if !ok {
		return err
	}

	reworded := *mistyped
	reworded.Struct = ""
	var fields []string
	t := root
	for step := range strings.SplitSeq(mistyped.Field, ".") {
		for t.Kind() == reflect.Pointer {
			t = t.Elem()
		}

		switch t.Kind() {
		case reflect.Slice, reflect.Array, reflect.Map:
			t = t.Elem()
		case reflect.Struct:
			// No field is found if a map key with a dot was split into several steps.
			if path, fieldType := findField(t, step); path != nil {
				reworded.Struct = t.Name()
				fields = append(fields, path...)
				t = fieldType
			}
		default: // the rest of such a key
		}
	}
	reworded.Field = strings.Join(fields, ".")
	return &reworded
}
