package wire

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"reflect"
	"slices"
	"strings"
	"unicode/utf8"
)

// StrictJSON decodes one JSON value into v, which must point to a zero value. encoding/json
// ignores case and accepts duplicate and unknown keys, so two readers could interpret one
// signed request differently. StrictJSON requires each key to match a json tag exactly and to
// occur once. It also rejects invalid UTF-8, nesting beyond MaxDepth and trailing data. Custom
// UnmarshalJSON methods and untagged fields are not supported, and an embedded struct needs the
// tag json:",inline".
func StrictJSON(b []byte, v any) error {
	if !utf8.Valid(b) {
		return fmt.Errorf("JSON: not valid UTF-8")
	}
	dec := json.NewDecoder(bytes.NewReader(b))
	dec.UseNumber()
	if err := validateJSONValue(dec, reflect.TypeOf(v).Elem(), nil, 0); err != nil {
		return err
	}
	if _, err := dec.Token(); err != io.EOF {
		return fmt.Errorf("JSON: bytes after the value")
	}
	if err := json.Unmarshal(b, v); err != nil {
		return fmt.Errorf("JSON: %w", inReleasedWords(err, reflect.TypeOf(v)))
	}
	return nil
}

// jsonPath is a value's location in the document. It is formatted only for errors, because
// formatting it for every value would take quadratic time with a long key.
type jsonPath struct {
	above *jsonPath
	key   *string // object key; nil for an array element
	index int
}

// String is a path such as Targets[0].Key, its last 200 bytes if it is longer.
func (p *jsonPath) String() string {
	var parts []string
	for ; p != nil; p = p.above {
		if p.key != nil {
			parts = append(parts, "."+*p.key)
		} else {
			parts = append(parts, fmt.Sprintf("[%d]", p.index))
		}
	}
	slices.Reverse(parts)
	path := strings.TrimPrefix(strings.Join(parts, ""), ".")
	return path[max(0, len(path)-200):]
}

// validateJSONValue validates the next value in dec against type t. t is nil inside an any.
func validateJSONValue(dec *json.Decoder, t reflect.Type, at *jsonPath, depth int) error {
	tok, err := dec.Token()
	if err != nil {
		if err == io.EOF {
			err = io.ErrUnexpectedEOF
		}
		return fmt.Errorf("JSON: %w", err)
	}
	for t != nil && t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	delim, ok := tok.(json.Delim)
	if !ok {
		return nil
	}
	if depth >= MaxDepth {
		return fmt.Errorf("JSON: nested deeper than %d", MaxDepth)
	}

	if delim == '[' {
		err = validateJSONItems(dec, t, at, depth+1)
	} else {
		err = validateJSONMembers(dec, t, at, depth+1)
	}
	if err != nil {
		return err
	}

	if _, err = dec.Token(); err != nil { // the closing bracket
		return fmt.Errorf("JSON: %w", err)
	}
	return nil
}

// validateJSONItems validates the items of an array, up to its closing bracket.
func validateJSONItems(dec *json.Decoder, t reflect.Type, at *jsonPath, depth int) error {
	var elem reflect.Type
	if t != nil && (t.Kind() == reflect.Slice || t.Kind() == reflect.Array) {
		elem = t.Elem()
	}
	for i := 0; dec.More(); i++ {
		if err := validateJSONValue(dec, elem, &jsonPath{above: at, index: i}, depth); err != nil {
			return err
		}
	}
	return nil
}

// validateJSONMembers validates the keys and values of an object, up to its closing bracket.
func validateJSONMembers(dec *json.Decoder, t reflect.Type, at *jsonPath, depth int) error {
	seen := map[string]bool{}
	for dec.More() {
		tok, err := dec.Token()
		if err != nil {
			return fmt.Errorf("JSON: %w", err)
		}
		key, ok := tok.(string)
		if !ok {
			return fmt.Errorf("JSON: a key is not text")
		}

		here := &jsonPath{above: at, key: &key}
		if seen[key] {
			return fmt.Errorf("JSON: key %q occurs twice", here)
		}
		seen[key] = true

		elem, known := keyType(t, key)
		if !known {
			return fmt.Errorf("JSON: unknown key %q", here)
		}
		if err := validateJSONValue(dec, elem, here, depth); err != nil {
			return err
		}
	}
	return nil
}

// keyType returns the type of the given key's value in t, or nil for any. It returns false if
// t has no such key.
func keyType(t reflect.Type, key string) (reflect.Type, bool) {
	if t == nil {
		return nil, true
	}
	switch t.Kind() {
	case reflect.Map:
		return t.Elem(), true
	case reflect.Struct:
		path, fieldType := findField(t, key)
		return fieldType, path != nil
	}
	return nil, true // json.Unmarshal reports the mismatch
}

// findField finds the field of a struct whose JSON name is key. path has the names of the embedded
// structs that contain it, followed by key. It is nil if there is no such field.
func findField(t reflect.Type, key string) (path []string, fieldType reflect.Type) {
	for field := range t.Fields() {
		name, options, _ := strings.Cut(field.Tag.Get("json"), ",")
		if field.Anonymous && options == "inline" {
			if path, fieldType := findField(field.Type, key); path != nil {
				return slices.Insert(path, 0, field.Name), fieldType
			}
		}
		if name != "" && name != "-" && name == key {
			return []string{key}, field.Type
		}
	}
	return nil, nil
}
