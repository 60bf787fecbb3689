package call

import (
	"context"
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"strings"

	"fleet/node/gateway/awserr"
	"fleet/node/gateway/model"
	"fleet/node/gateway/shapes"
	"fleet/node/lib/awsjson"
	"fleet/node/lib/wire"
)

// An Operation is one of SSM's. Its lists are names of request fields, separated by spaces.
// A field that is in neither Uses nor Inert is rejected, unless its value is empty or false.
// The table in docs/reference/aws-operations.md is generated from these.
type Operation struct {
	Name  string
	Serve Handler

	Uses    string // fields that take effect; MaxResults and NextToken need not be listed
	Inert   string // fields that are stored and returned but have no effect; A.B is nested in a used field
	Rejects string // unsupported fields that are nested in a field of Uses, written as A.B
	Note    string // what differs from SSM, in Markdown

	mustBeEmpty []string // cached result of Rejected
}

// ByName indexes operations, and prepares them for Validate.
func ByName(operations []Operation) map[string]*Operation {
	all := map[string]*Operation{}
	for _, op := range operations {
		op.mustBeEmpty = op.Rejected()
		all[op.Name] = &op
	}
	return all
}

// A Handler turns the JSON of a request into that of its response.
type Handler func(ctx context.Context, c *Call, body []byte) ([]byte, error)

// Handle adapts a typed function. The request is valid by the model when f gets it.
func Handle[Req, Resp any](f func(context.Context, *Call, *Req) (*Resp, error)) Handler {
	return func(ctx context.Context, c *Call, body []byte) ([]byte, error) {
		req := new(Req)
		if err := wire.StrictJSON(body, req); err != nil {
			return nil, awsjson.Errorf(awserr.Serialization, "%v", err)
		}
		resp, err := f(ctx, c, req)
		if err != nil {
			return nil, awserr.WithRequest(err, c.Op.Name, c.API.Operator(), c.Fields)
		}

		for _, field := range reflect.ValueOf(resp).Elem().Fields() {
			if field.Kind() == reflect.Slice && field.IsNil() { // scripts expect an empty list, not a missing one
				field.Set(reflect.MakeSlice(field.Type(), 0, 0))
			}
		}
		return json.Marshal(resp)
	}
}

// Input returns the model's description of the request.
func (op *Operation) Input() *model.Shape {
	return model.SSM().Shapes[model.SSM().Operations[op.Name].Input]
}

// Reads reports whether the operation changes nothing, so that a retry can simply run it again.
func (op *Operation) Reads() bool {
	return strings.HasPrefix(op.Name, "Get") || strings.HasPrefix(op.Name, "List") || strings.HasPrefix(op.Name, "Describe")
}

// Rejected returns the fields that must be absent or empty.
func (op *Operation) Rejected() []string {
	accepted := strings.Fields(op.Uses + " " + op.Inert + " MaxResults NextToken")
	all := slices.Sorted(maps.Keys(op.Input().Members))
	all = slices.DeleteFunc(all, func(name string) bool { return slices.Contains(accepted, name) })
	return append(all, strings.Fields(op.Rejects)...)
}

// Validate checks a request against the model and the table, and returns its fields.
// The operation must come from ByName.
func (op *Operation) Validate(body []byte) (fields map[string]any, _ error) {
	if err := json.Unmarshal(body, &fields); err != nil || fields == nil {
		return nil, awsjson.Errorf(awserr.Serialization, "the request is not a JSON object") // the decoder's error could quote a secret
	}
	if err := op.Input().Validate(fields); err != nil {
		return nil, err
	}
	for _, path := range op.mustBeEmpty {
		if shapes.IsSet(fields, path) {
			return nil, awserr.Unsupported("the field %s of %s", path, op.Name)
		}
	}
	return fields, nil
}
