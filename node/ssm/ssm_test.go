package ssm

import (
	"encoding/json"
	"os"
	"reflect"
	"strings"
	"testing"
	"time"
)

// model is testdata/model.json, an extract of SSM's public service model with the shapes used
// here and all error names.
type model struct {
	Shapes map[string]map[string]string `json:"shapes"`
	Errors []string                     `json:"errors"`
}

func loadModel(t *testing.T) model {
	t.Helper()
	b, err := os.ReadFile("testdata/model.json")
	if err != nil {
		t.Fatal(err)
	}
	var m model
	if err := json.Unmarshal(b, &m); err != nil {
		t.Fatal(err)
	}
	return m
}

// extensions are the members that SSM does not have.
var extensions = map[string]bool{
	"CreateActivationRequest.PublicKey":     true,
	"CreateActivationRequest.Replaces":      true,
	"CreateActivationRequest.LiteralTags":   true,
	"Activation.LiteralTags":                true,
	"Command.UndeliverableCount":            true,
	"Command.PersonalAccount":               true,
	"Activation.Replaces":                   true,
	"Activation.ReplacesName":               true,
	"Activation.Operator":                   true,
	"Activation.DefaultLimit":               true,
	"SendCommandRequest.RunAs":              true,
	"SendCommandRequest.Uses":               true,
	"SendCommandRequest.DeliverSeconds":     true,
	"SendCommandRequest.InstanceName":       true,
	"SendCommandRequest.Notify":             true,
	"SendCommandRequest.Destinations":       true,
	"SendCommandRequest.PatchRun":           true,
	"SendCommandRequest.OnOffline":          true,
	"SendCommandRequest.OfflineInstanceIds": true,
	"Command.Notify":                        true,
	"Command.Destinations":                  true,
	"Command.Operator":                      true,
	"CommandInvocation.ReasonCodes":         true,
	"CommandInvocation.OutputHidden":        true,
	"Command.ExecutionId":                   true,
	"Command.CancelledBy":                   true,
	"Command.Person":                        true,
	"Command.RunAs":                         true,

	// For an activation that ends with its creator's access.
	"Activation.EndsWith":                   true,
	"Activation.Problem":                    true,
	"Activation.RequestedExpirationDate":    true,
	"CreateActivationResult.EndsWith":       true,
	"CreateActivationResult.ExpirationDate": true,
}

func TestShapesAreTheModels(t *testing.T) {
	m := loadModel(t)
	shapes := []any{
		Tag{}, AddTagsToResourceRequest{}, AddTagsToResourceResult{}, RemoveTagsFromResourceRequest{},
		RemoveTagsFromResourceResult{}, ListTagsForResourceRequest{}, ListTagsForResourceResult{},
		CreateActivationRequest{}, CreateActivationResult{}, DeleteActivationRequest{}, DeleteActivationResult{},
		DescribeActivationsFilter{}, DescribeActivationsRequest{}, DescribeActivationsResult{}, Activation{},
		InstanceInformationFilter{}, InstanceInformationStringFilter{}, DescribeInstanceInformationRequest{},
		DescribeInstanceInformationResult{}, InstanceInformation{},
		DeregisterManagedInstanceRequest{}, DeregisterManagedInstanceResult{},
		Target{}, SendCommandRequest{}, SendCommandResult{}, Command{}, CommandFilter{}, ListCommandsRequest{},
		ListCommandsResult{}, ListCommandInvocationsRequest{}, ListCommandInvocationsResult{}, CommandInvocation{},
		CommandPlugin{}, GetCommandInvocationRequest{}, GetCommandInvocationResult{},
	}
	if len(shapes) != len(m.Shapes) {
		t.Errorf("%d shapes checked, testdata/model.json has %d", len(shapes), len(m.Shapes))
	}
	for _, shape := range shapes {
		typ := reflect.TypeOf(shape)
		members, ok := m.Shapes[typ.Name()]
		if !ok {
			t.Errorf("%s is no shape of the model", typ.Name())
			continue
		}
		for i := range typ.NumField() {
			field := typ.Field(i)
			name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
			if extensions[typ.Name()+"."+name] {
				continue
			}
			want, ok := members[name]
			if !ok {
				t.Errorf("%s.%s: the model has no member %q", typ.Name(), field.Name, name)
				continue
			}
			if got := kindOf(field.Type); got != want {
				t.Errorf("%s.%s is a %s, in the model a %s", typ.Name(), field.Name, got, want)
			}
		}
	}
}

func kindOf(t reflect.Type) string {
	if t == reflect.TypeFor[Time]() {
		return "timestamp"
	}
	switch t.Kind() {
	case reflect.String:
		return "string"
	case reflect.Int:
		return "integer"
	case reflect.Bool:
		return "boolean"
	case reflect.Slice:
		return "list"
	case reflect.Map:
		return "map"
	case reflect.Struct:
		return "structure"
	}
	return t.Kind().String()
}

func TestErrorsAreTheModels(t *testing.T) {
	known := map[string]bool{ValidationException: true} // defined by the protocol, not by the service model
	for _, name := range loadModel(t).Errors {
		known[name] = true
	}
	for _, name := range []string{InvalidInstanceId, InvalidCommandId, InvalidPluginName, InvalidResourceId, InvalidResourceType,
		InvalidActivationId, InvalidFilter, InvalidFilterKey, InvalidFilterValue, InvalidNextToken,
		InvalidInstanceInformationFilterValue, InvocationDoesNotExist, InternalServerError, ValidationException} {
		if !known[name] {
			t.Errorf("%s is no error of the model", name)
		}
	}
}

func TestTime(t *testing.T) {
	at := time.Date(2026, 11, 22, 1, 2, 3, 456_789_000, time.UTC)
	got, err := json.Marshal(TimeOf(at.UnixNano()))
	if err != nil {
		t.Fatal(err)
	}
	if want := "1795309323.456789"; string(got) != want {
		t.Errorf("%v as JSON: got %s, want %s", at, got, want)
	}
	if back := TimeOf(at.UnixNano()).Nanos(); back != at.UnixNano() {
		t.Errorf("there and back: got %d, want %d", back, at.UnixNano())
	}
	if got, want := ISO(at.UnixNano()), "2026-11-22T01:02:03.456Z"; got != want {
		t.Errorf("ISO: got %s, want %s", got, want)
	}
	if got := ISO(0); got != "" {
		t.Errorf("ISO of no time: got %q, want none", got)
	}
}
