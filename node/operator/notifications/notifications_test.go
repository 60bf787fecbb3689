package notifications

import (
	"net/http"
	"testing"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

type denyAll struct{}

func (denyAll) RoundTrip(*http.Request) (*http.Response, error) {
	return nil, fleet.Errorf(fleet.Denied, "denied")
}

func TestOnlyTheOwnerNeedsAccessToSecrets(t *testing.T) {
	api, n := client.InProcess(denyAll{}), &fleet.Notification{Slack: &fleet.SlackSink{URL: "{{ssm-secure:/hook}}"}}
	testcheck.Error(t, CheckSecrets(t.Context(), api, n, api.Operator()), fleet.Denied, "")
	testcheck.NoError(t, CheckSecrets(t.Context(), api, n, "service-account"))
}
