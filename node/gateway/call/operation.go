package call

import (
	"context"
	"encoding/json"
	"reflect"
	"strings"

	"fleet/node/gateway/awserr"
	"fleet/node/gateway/fields"
	"fleet/node/gateway/model"
	"fleet/node/lib/awsjson"
	"fleet/node/lib/wire"
)

// An Operation is one of SSM's. Package fields says which fields of its request are supported.
type Operation struct {
	Name  string
	Serve Handler
	Note  string // what differs from SSM, in Markdown, for docs/reference/aws-operations.md

	support *fields.Support
}

// ByName indexes operations, and prepares them for Validate.
func ByName(operations []Operation) map[string]*Operation {
	all := map[string]*Operation{}
	for _, op := range operations {
		op.support = fields.Of(op.Name)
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

// Validate checks a request against the model and the table of fields, and returns it decoded.
// The operation must come from ByName.
func (op *Operation) Validate(body []byte) (request map[string]any, _ error) {
	if err := json.Unmarshal(body, &request); err != nil || request == nil {
		return nil, awsjson.Errorf(awserr.Serialization, "the request is not a JSON object") // the decoder's error could quote a secret
	}
	if err := op.Input().Validate(request); err != nil {
		return nil, err
	}
	if path := op.support.FirstRejected(request); path != "" {
		return nil, awserr.Unsupported("the field %s of %s", path, op.Name)
	}
	return request, nil
}

// Run serves a valid request, and warns of its fields that have no effect.
// The operation must come from ByName.
func (op *Operation) Run(ctx context.Context, c *Call, body []byte) ([]byte, error) {
	response, err := op.Serve(ctx, c, body)
	if err != nil {
		return nil, err
	}

	// These come last, because a response has room for few warnings, and the handler's matter more.
	for _, text := range op.support.Warnings(c.Fields) {
		c.Report(text)
	}
	return response, nil
}
