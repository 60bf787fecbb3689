package model

import (
	"errors"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

func TestValidateRejectsWithoutQuotingTheValue(t *testing.T) {
	shape := SSM().Shapes["PutParameterRequest"]
	testcheck.NoError(t, shape.Validate(map[string]any{"Name": "n", "Value": "hunter2"}))
	for field, want := range map[string]string{
		"Type":      "ValidationException", // enum
		"KeyId":     "ValidationException", // pattern
		"Unknown":   "ValidationException",
		"Overwrite": "SerializationException", // boolean
	} {
		err := shape.Validate(map[string]any{"Name": "n", "Value": "v", field: "hunter2!"})
		if e, ok := errors.AsType[*fleet.Error](err); !ok || e.Code != want || strings.Contains(e.Error(), "hunter2") {
			t.Errorf("%s: got %v, want %s without the value", field, err, want)
		}
	}
}
