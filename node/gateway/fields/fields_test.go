package fields

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"testing"

	"fleet/node/gateway/model"
	"fleet/node/lib/testcheck"
)

func TestTableHasEveryField(t *testing.T) {
	checked := map[string]bool{}
	for name, op := range model.SSM().Operations {
		if op != nil {
			checkRow(t, name, op.Input, checked)
		}
	}

	for key := range table {
		if !checked[key] {
			t.Errorf("no supported request uses the row %s", key)
		}
	}
}

// checkRow checks that a row names each member of its structure once, and then checks the rows of the
// structures within it.
func checkRow(t *testing.T, key, structure string, checked map[string]bool) {
	if checked[key] {
		return
	}
	checked[key] = true

	r := table[key]
	listed := strings.Fields(r.Honored + " " + r.Rejected)
	listed = slices.AppendSeq(listed, maps.Keys(r.Warned))
	slices.Sort(listed)

	shape := model.SSM().Shapes[structure]
	if want := slices.Sorted(maps.Keys(shape.Members)); !slices.Equal(listed, want) {
		t.Errorf("the row %s has\n%s, but SSM has\n%s", key, listed, want)
		return
	}

	for name := range strings.FieldsSeq(r.Rejected) {
		if slices.Contains(shape.Required, name) {
			t.Errorf("%s rejects its required field %s", key, name)
		}
	}
	for name := range strings.FieldsSeq(r.Honored) {
		if inner := structureIn(shape.Members[name]); inner != "" {
			checkRow(t, inner, inner, checked)
		}
	}
}

func TestRequests(t *testing.T) {
	for _, tt := range []struct {
		operation, request string
		warned, rejected   string
	}{
		{operation: "PutParameter", request: `{"KeyId": "alias/aws/ssm", "DataType": "text"}`},
		{operation: "PutParameter", request: `{"KeyId": "alias/own", "DataType": "aws:ec2:image"}`, warned: "DataType KeyId"},
		{operation: "SendCommand", request: `{"ServiceRoleArn": "", "AlarmConfiguration": {"Alarms": []}}`},
		{operation: "SendCommand", request: `{"AlarmConfiguration": {"Alarms": [{"Name": "a"}]}}`, rejected: "AlarmConfiguration"},
		{operation: "PutInventory", request: `{"Items": [{}, {"ContentHash": "a"}]}`, rejected: "Items.ContentHash"},
		{operation: "UpdateMaintenanceWindowTask", request: `{"LoggingInfo": {"S3Region": "a"}}`, warned: "LoggingInfo.S3Region"},
		{operation: "CreatePatchBaseline", request: `{"Sources": [{"Name": "a"}]}`}, // its handler warns
	} {
		var request map[string]any
		testcheck.NoError(t, json.Unmarshal([]byte(tt.request), &request))
		support := Of(tt.operation)

		var paths []string
		for _, text := range support.Warnings(request) {
			paths = append(paths, strings.Fields(text)[0])
		}
		if got := strings.Join(paths, " "); got != tt.warned {
			t.Errorf("%s: warned about %q, want %q", tt.request, got, tt.warned)
		}
		if got := support.FirstRejected(request); got != tt.rejected {
			t.Errorf("%s: rejected %q, want %q", tt.request, got, tt.rejected)
		}
	}
}
