package run

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"fleet/node/api/client"
	"fleet/node/spec/policy"
	"fleet/node/ssm"
)

// onlyWeb1 responds to every request with a list of one host.
type onlyWeb1 struct{}

func (onlyWeb1) RoundTrip(*http.Request) (*http.Response, error) {
	const nodes = `{"Nodes": [{"InstanceId": "mi-00000000000000001", "Name": "web1"}]}`
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader(nodes))}, nil
}

func TestRerunExplainsEmptySelection(t *testing.T) {
	succeeded := ssm.CommandInvocation{InstanceId: "mi-00000000000000001", Status: "Success"}
	failedElsewhere := ssm.CommandInvocation{InstanceId: "mi-00000000000000002", Status: "Failed"}
	r := Rerun{Failed: true, Sets: []string{"web1"}}

	for want, invocations := range map[string][]ssm.CommandInvocation{
		"the command has not failed on any host":           {succeeded},
		"the command has not failed on any of these hosts": {succeeded, failedElsewhere},
		"the command was not sent to any of these hosts":   {failedElsewhere},
	} {
		_, err := r.selectHosts(t.Context(), client.InProcess(onlyWeb1{}), ssm.Command{}, invocations, policy.Request{})
		if err == nil || err.Error() != want {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
