package operator

import (
	"encoding/json"
	"maps"

	"fleet/node/lib/wire"
	"fleet/node/spec/definition"
)

// Record is an object in a response that is not a definition, such as an operator or a saved
// target. It keeps the encoded fields, so that those of a newer release can be detected.
type Record[View any] struct {
	View   View
	fields map[string]json.RawMessage
}

// UnmarshalJSON decodes the fields that this release knows, and accepts others.
func (r *Record[View]) UnmarshalJSON(encoded []byte) error {
	if err := json.Unmarshal(encoded, &r.View); err != nil {
		return err
	}
	return json.Unmarshal(encoded, &r.fields)
}

// Inspect returns nil if this release knows every field of the record. statusFields names the
// fields that voters compute. They are not inspected, because a client never writes them back.
func (r *Record[View]) Inspect(noun, name string, statusFields ...string) *definition.Unreadable {
	settings := maps.Clone(r.fields)
	for _, field := range statusFields {
		delete(settings, field)
	}

	encoded, err := json.Marshal(settings)
	if err == nil {
		err = wire.StrictJSON(encoded, new(View))
	}
	if err != nil {
		return &definition.Unreadable{Noun: noun, Name: name, Reason: err.Error()}
	}
	return nil
}
