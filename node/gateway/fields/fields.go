// Package fields says what fleet does with each field of SSM's requests: it honors the field, warns that
// it has no effect, or rejects it. table.go has the decisions. The gateway applies them to every request,
// and docs/reference/aws-operations.md is generated from them.
package fields

import (
	"maps"
	"slices"
	"strings"

	"fleet/node/gateway/model"
	"fleet/node/gateway/shapes"
)

// A row classifies the members of one request or structure. Names are separated by spaces.
type row struct {
	Honored  string // have the same effect as in SSM, which for a description is to be stored and returned
	Warned   warned // are accepted, and have no effect
	Rejected string // must be absent, empty or false
}

// warned maps the names of members to their warnings.
type warned map[string]Warning

// Support has the fields of one request that are not honored, each of which includes its members. They
// are paths, in which A.B is the member B of the structure A, or of each structure in the list A.
type Support struct {
	Warned   map[string]Warning
	Rejected []string
}

// Of returns the fields of a supported operation.
func Of(operation string) *Support {
	s := &Support{Warned: map[string]Warning{}}
	request := model.SSM().Operations[operation].Input
	s.add(table[operation], request, "")
	return s
}

// add classifies the members of a structure by its row. prefix starts their paths.
func (s *Support) add(r row, structure, prefix string) {
	honored := strings.Fields(r.Honored)
	members := model.SSM().Shapes[structure].Members

	for _, name := range slices.Sorted(maps.Keys(members)) {
		path := prefix + name
		if warning, found := r.Warned[name]; found {
			s.Warned[path] = warning
			continue
		}

		// A member that the table lacks is rejected too, so that it cannot be ignored silently.
		if !slices.Contains(honored, name) {
			s.Rejected = append(s.Rejected, path)
			continue
		}

		inner := structureIn(members[name])
		if inner != "" && inner != structure { // an InventoryAggregator contains more of its own kind
			s.add(table[inner], inner, path+".")
		}
	}
}

// structureIn returns the name of the structure that a shape is or holds, or "".
func structureIn(name string) string {
	switch shape := model.SSM().Shapes[name]; shape.Type {
	case "structure":
		return name
	case "list", "map":
		return structureIn(shape.Item)
	}
	return ""
}

// FirstRejected returns the first rejected field that a decoded request sets, or "".
func (s *Support) FirstRejected(request map[string]any) string {
	for _, path := range s.Rejected {
		if shapes.IsSet(request, path) {
			return path
		}
	}
	return ""
}

// Warnings returns a text for each field of a decoded request that has no effect. It quotes no values.
func (s *Support) Warnings(request map[string]any) []string {
	var texts []string
	for _, path := range slices.Sorted(maps.Keys(s.Warned)) {
		warning := s.Warned[path]
		if warning.FromHandler || !shapes.IsSet(request, path) {
			continue
		}
		if value, isText := request[path].(string); isText && slices.Contains(warning.Except, value) {
			continue
		}
		texts = append(texts, path+" has no effect: "+warning.Reason)
	}
	return texts
}
