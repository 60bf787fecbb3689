package engine

// The SSM operations with which a runbook reads the fleet's state. They apply the owner's
// permissions as node/api/scope applies a caller's.

import (
	"encoding/json"
	"errors"
	"maps"
	"reflect"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
	"fleet/node/spec/policy"
	"fleet/node/spec/runbook"
	"fleet/node/ssm"
)

// A readOperation serves one of runbook.Reads.
type readOperation struct {
	serve  func(r *runbookRun, request any) (any, error)
	origin runbook.Origin
}

// readOperations maps operation names to handlers. Responses that include host names,
// addresses or results are host-controlled.
var readOperations = map[string]readOperation{
	describeHosts:               {withDecodedRequest((*runbookRun).describeInstances), fleet.FromHost},
	runbook.DescribeEC2:         {withDecodedRequest((*runbookRun).describeEC2), fleet.FromHost},
	runbook.DescribePatchStates: {withDecodedRequest((*runbookRun).describePatchStates), fleet.FromHost},
	"GetAutomationExecution":    {withDecodedRequest((*runbookRun).getAutomation), fleet.FromFleet},
	"GetCalendarState":          {withDecodedRequest((*runbookRun).getCalendarState), fleet.FromFleet},
	"GetCommandInvocation":      {withDecodedRequest((*runbookRun).getInvocation), fleet.FromHost},
	"GetParameter":              {withDecodedRequest((*runbookRun).getParameter), fleet.FromFleet},
	"GetParameters":             {withDecodedRequest((*runbookRun).getParameters), fleet.FromFleet},
	"GetParametersByPath":       {withDecodedRequest((*runbookRun).getParametersByPath), fleet.FromFleet},
	"ListCommandInvocations":    {withDecodedRequest((*runbookRun).listInvocations), fleet.FromHost},
	"ListCommands":              {withDecodedRequest((*runbookRun).listCommands), fleet.FromHost},
	"ListTagsForResource":       {withDecodedRequest((*runbookRun).listTags), fleet.FromFleet},
}

// read answers one of runbook.Reads with the permissions of the owner.
func (r *runbookRun) read(api string, request any) (runbook.Value, error) {
	op, known := readOperations[api]
	if !known {
		return runbook.Value{}, fleet.Errorf(fleet.Invalid, "unsupported operation %.80q: expected one of %s",
			api, strings.Join(runbook.Reads, ", "))
	}
	if r.owner == nil {
		return runbook.Value{}, policy.Denied("the owner of the run no longer exists")
	}

	response, err := op.serve(r, request)
	if e, ok := errors.AsType[*fleet.Error](err); ok && strings.HasSuffix(e.Code, "NotFound") {
		e.Kind = fleet.NotFound // as for hosts and commands, so that a step can wait for a parameter
	}
	if err != nil {
		return runbook.Value{}, err
	}

	value := valueOf(response, op.origin)
	formatTimes(value.Data)
	return value, nil
}

// withDecodedRequest wraps a typed handler in one that first decodes the request.
func withDecodedRequest[Request any](serve func(*runbookRun, *Request) (any, error)) func(*runbookRun, any) (any, error) {
	return func(r *runbookRun, request any) (any, error) {
		req, err := decodeRequest[Request](request)
		if err != nil {
			return nil, err
		}
		return serve(r, req)
	}
}

func decodeRequest[Request any](request any) (*Request, error) {
	fields, _ := request.(map[string]any)
	if token := fields["NextToken"]; token != nil && token != "" {
		return nil, fleet.Errorf(fleet.Invalid, "NextToken is not supported: a read returns all results at once")
	}

	req := new(Request)
	encoded, err := json.Marshal(coerce(request, reflect.TypeFor[Request]()))
	if err == nil {
		err = wire.StrictJSON(encoded, req)
	}
	if err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "invalid or unsupported input: %s", strings.TrimPrefix(err.Error(), "JSON: "))
	}
	return req, nil
}

// coerce converts the scalars and lists in v to the types in t, where YAML or a parameter gave
// them another. For example, 80 becomes "80" for a string, "True" becomes true for a bool, and
// "web1" becomes ["web1"] for a list. It leaves the rest for the decoder to reject.
func coerce(v any, t reflect.Type) any {
	switch t.Kind() {
	case reflect.Struct:
		fields, ok := v.(map[string]any)
		if !ok {
			return v
		}
		out := maps.Clone(fields)
		for i := range t.NumField() {
			field := t.Field(i)
			name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
			if fields[name] != nil {
				out[name] = coerce(fields[name], field.Type)
			}
		}
		return out

	case reflect.Slice:
		items, ok := v.([]any)
		if !ok {
			return []any{coerce(v, t.Elem())}
		}
		// Coercing each item to the list type flattens nested lists.
		out := []any{}
		for _, item := range items {
			out = append(out, coerce(item, t).([]any)...)
		}
		return out

	case reflect.String:
		switch v := v.(type) {
		case json.Number, bool:
			spelled, _ := json.Marshal(v) //nolint:errcheck // a decoded number is valid
			return string(spelled)
		case []any:
			if len(v) == 1 {
				return coerce(v[0], t)
			}
		}

	case reflect.Bool, reflect.Int:
		text, isText := v.(string)
		word := strings.ToLower(strings.TrimSpace(text))
		if isText && json.Valid([]byte(word)) {
			return json.RawMessage(word)
		}
	}
	return v
}

// timeFields are the fields of responses that have the type ssm.Time.
var timeFields = []string{
	"ExpiresAfter", "LastModifiedDate", "RegistrationDate", "RequestedDateTime",
	"OperationStartTime", "OperationEndTime", "LastNoRebootInstallOperationTime",
}

// formatTimes replaces the epoch seconds in a response with ISO 8601.
func formatTimes(v any) {
	switch v := v.(type) {
	case []any:
		for _, item := range v {
			formatTimes(item)
		}
	case map[string]any:
		for name, field := range v {
			if seconds, ok := field.(json.Number); ok && slices.Contains(timeFields, name) {
				at, _ := seconds.Float64() //nolint:errcheck // it was encoded from one
				// Convert through Instant: ssm.Time rounds differently on CPUs with fused multiply-add, and
				// all voters must derive the same bytes.
				v[name] = ssm.ISO(fleet.Instant(at).Nanos())
			}
			formatTimes(field)
		}
	}
}

// readsAll reports whether the owner may read everything.
func (r *runbookRun) readsAll() bool { return policy.Of(r.owner).Has(policy.ReadFleet) }

// readableHostFilter returns a predicate for the hosts on which the owner has a read permission. Unlike
// in permittedHostFilter, eligible hosts do not count as voters.
func (r *runbookRun) readableHostFilter(need policy.Request) func(*fleet.Node) bool {
	if r.readsAll() {
		return func(*fleet.Node) bool { return true }
	}
	test := policy.Of(r.owner).Hosts(need)
	trust := r.Trust()
	return func(n *fleet.Node) bool { return test(policy.Host{Labels: n.Labels, Voter: trust.HasVoter(n.ID)}) }
}

// errTooMany is the error for a list that exceeds runbook.MaxListed.
func errTooMany(what, remedy string) error {
	return fleet.Errorf(fleet.TooLarge, "more than %d %s match, which is the limit for one read: %s",
		runbook.MaxListed, what, remedy)
}
