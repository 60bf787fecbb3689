package run

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"fleet/node/api/client"
	"fleet/node/fleet"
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

func TestRerunOfAutomationWarnsAboutHooks(t *testing.T) {
	sentByVoters := ssm.Command{CommandId: fleet.DerivedID("a rollout")}
	if notes := automationNotes(&sentByVoters); len(notes) != 1 || !strings.Contains(notes[0], "--before") {
		t.Errorf("got the notes %q, want one about the association's scripts", notes)
	}

	sentByOperator := ssm.Command{CommandId: "6d5f0c9e-2b1f-4d39-9f2e-6a1c4f6f1d0b"}
	if notes := automationNotes(&sentByOperator); notes != nil {
		t.Errorf("got the notes %q, want none", notes)
	}
}

// "fleet command show" builds its advice from a listing instead of events.
func TestListedResultKeepsItsCode(t *testing.T) {
	const host = "mi-00000000000000001"
	listed := Detail{CommandInvocations: []ssm.CommandInvocation{{
		InstanceId: host, Status: "Failed", StatusDetails: "Undeliverable",
		TraceOutput: fleet.CanQuote.UpgradeReason(), ReasonCodes: []string{string(fleet.HostTooOld)},
	}}}

	if got := remedyState(listed.Answers().Final[host]); got != tooOld {
		t.Errorf("got the advice for %s, want that for %s", got, tooOld)
	}
}
