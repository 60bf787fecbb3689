package runbook

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"

	"fleet/node/fleet"
)

// Origin identifies who controls a value. A value built from several others gets the highest
// (least trusted) of their origins.
type Origin = fleet.Origin

// Value is a parameter, variable or output. Data is as encoding/json decodes it with UseNumber.
type Value struct {
	Data   any
	Origin Origin
}

// Stored returns a value in the form that a run keeps, or an error if it exceeds MaxValue.
func (v Value) Stored(name string) (fleet.RunValue, error) {
	text := toJSON(v.Data)
	if len(text) > MaxValue {
		return fleet.RunValue{}, fleet.Errorf(fleet.TooLarge, "%s is %d bytes as JSON; the limit for a value is %d", name, len(text), MaxValue)
	}
	return fleet.RunValue{Name: name, JSON: text, Origin: v.Origin}, nil
}

// Load is the inverse of Stored.
func Load(stored fleet.RunValue) Value {
	data, _ := fromJSON(stored.JSON) // cannot fail: Stored produced this JSON
	return Value{data, stored.Origin}
}

// Texts returns a value as SSM's API shows it: one text, or one for each item of a list.
func (v Value) Texts() []string {
	list, ok := v.Data.([]any)
	if !ok {
		return []string{toText(v.Data)}
	}
	texts := make([]string, len(list))
	for i, item := range list {
		texts[i] = toText(item)
	}
	return texts
}

// Given returns parameters in SSM's form as values.
func Given(parameters map[string][]string, origin Origin) map[string]Value {
	values := make(map[string]Value, len(parameters))
	for name, texts := range parameters {
		values[name] = Value{toList(texts), origin}
	}
	return values
}

func toList(texts []string) []any {
	list := make([]any, len(texts))
	for i, text := range texts {
		list[i] = text
	}
	return list
}

// toText returns a string unchanged, and anything else in JSON.
func toText(data any) string {
	if text, ok := data.(string); ok {
		return text
	}
	return toJSON(data)
}

func toJSON(data any) string {
	var out strings.Builder
	encoder := json.NewEncoder(&out)
	encoder.SetEscapeHTML(false)
	if encoder.Encode(data) != nil {
		return "null" // not reached: all data was decoded from JSON
	}
	return strings.TrimSuffix(out.String(), "\n")
}

func fromJSON(text string) (data any, err error) {
	decoder := json.NewDecoder(strings.NewReader(text))
	decoder.UseNumber()
	if err := decoder.Decode(&data); err != nil {
		return nil, err
	}
	if _, err := decoder.Token(); err != io.EOF {
		return nil, errors.New("unexpected text after the JSON value")
	}
	return data, nil
}

// describeData shows a value in an error.
func describeData(data any) string {
	switch data := data.(type) {
	case string:
		return fmt.Sprintf("%.80q", data)
	case []any:
		return "a list"
	case map[string]any:
		return "a map"
	}
	return fmt.Sprintf("%.80s", toJSON(data))
}
