package gateway

import (
	"context"
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"

	"fleet/node/gateway/model"
	"fleet/node/lib/awsjson"
	"fleet/node/lib/wire"
)

// An operation is one of SSM's. Its lists are names of request fields, separated by spaces.
// A field that is in neither Uses nor Inert is rejected, unless its value is empty or false.
// The table in docs/reference/aws-operations.md is generated from these.
type operation struct {
	Name  string
	Serve handler

	Uses    string // fields that take effect; MaxResults and NextToken need not be listed
	Inert   string // fields that are stored and returned but have no effect; A.B is nested in a used field
	Rejects string // unsupported fields that are nested in a field of Uses, written as A.B
	Note    string // what differs from SSM, in Markdown

	Hints map[string]string // for some rejected fields, what to do instead

	mustBeEmpty []string // cached result of operation.rejected
}

// An area is a section of the support table.
type area struct {
	title      string
	operations []operation
}

func areas() []area {
	return []area{
		{"Nodes and activations", slices.Concat(nodeOperations(), activationOperations())},
		{"Tags", tagOperations()},
		{"Documents", slices.Concat(documentOperations(), calendarOperations())},
		{"Commands", commandOperations()},
		{"Parameters", parameterOperations()},
		{"Inventory and compliance", slices.Concat(inventoryOperations(), complianceOperations())},
		{"Patching", patchOperations()},
		{"Associations", associationOperations()},
		{"Maintenance windows", windowOperations()},
		{"Automation", automationOperations()},
		{"Sessions", sessionOperations()},
		{"Service settings", serviceSettingOperations()},
	}
}

var operationsByName = sync.OnceValue(func() map[string]*operation {
	all := map[string]*operation{}
	for _, a := range areas() {
		for _, op := range a.operations {
			op.mustBeEmpty = op.rejected()
			all[op.Name] = &op
		}
	}
	return all
})

type handler func(ctx context.Context, c *call, body []byte) ([]byte, error)

// handle adapts a typed function. The request is valid by the model when f gets it.
func handle[Req, Resp any](f func(*call, context.Context, *Req) (*Resp, error)) handler {
	return func(ctx context.Context, c *call, body []byte) ([]byte, error) {
		req := new(Req)
		if err := wire.StrictJSON(body, req); err != nil {
			return nil, awsjson.Errorf(serialization, "%v", err)
		}
		resp, err := f(c, ctx, req)
		if err != nil {
			return nil, callError{err, c}
		}

		for _, field := range reflect.ValueOf(resp).Elem().Fields() {
			if field.Kind() == reflect.Slice && field.IsNil() { // scripts expect an empty list, not a missing one
				field.Set(reflect.MakeSlice(field.Type(), 0, 0))
			}
		}
		return json.Marshal(resp)
	}
}

func (op *operation) input() *model.Shape {
	return model.SSM().Shapes[model.SSM().Operations[op.Name].Input]
}

func (op *operation) reads() bool {
	return strings.HasPrefix(op.Name, "Get") || strings.HasPrefix(op.Name, "List") || strings.HasPrefix(op.Name, "Describe")
}

// rejected returns the fields that must be absent or empty.
func (op *operation) rejected() []string {
	accepted := strings.Fields(op.Uses + " " + op.Inert + " MaxResults NextToken")
	all := slices.Sorted(maps.Keys(op.input().Members))
	all = slices.DeleteFunc(all, func(name string) bool { return slices.Contains(accepted, name) })
	return append(all, strings.Fields(op.Rejects)...)
}

// validate checks a request against the model and the table, and returns its fields.
func (op *operation) validate(body []byte) (fields map[string]any, _ error) {
	if err := json.Unmarshal(body, &fields); err != nil || fields == nil {
		return nil, awsjson.Errorf(serialization, "the request is not a JSON object") // the decoder's error could quote a secret
	}
	if err := op.input().Validate(fields); err != nil {
		return nil, err
	}
	for _, path := range op.mustBeEmpty {
		if isSet(fields, path) {
			return nil, unsupported("the field %s of %s", path, op.Name).WithHint("%s", op.Hints[path])
		}
	}
	return fields, nil
}

// isSet reports whether there is something other than empty and false values at a dotted path.
func isSet(value any, path string) bool {
	switch v := value.(type) {
	case []any:
		return slices.ContainsFunc(v, func(item any) bool { return isSet(item, path) })
	case map[string]any:
		if name, rest, _ := strings.Cut(path, "."); name != "" {
			return isSet(v[name], rest)
		}
		return isSet(slices.Collect(maps.Values(v)), "")
	}
	return value != nil && value != "" && value != false
}
