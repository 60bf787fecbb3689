package query

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/lib/wire"
)

// olderVoter knows only the fields of release 0.2.0.
type olderVoter struct{}

func (olderVoter) RoundTrip(r *http.Request) (*http.Response, error) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return nil, err
	}
	var req struct {
		Query   string `json:"Query"`
		At      string `json:"At"`
		MaxRows int    `json:"MaxRows"`
	}
	if err := wire.StrictJSON(body, &req); err != nil {
		return nil, fleet.CodeErrorf(fleet.Invalid, "ValidationException", "the request cannot be read: %v", err)
	}
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader(`{"Hosts":7}`))}, nil
}

func TestAskAnOlderVoterAboutOneHost(t *testing.T) {
	a, err := Ask(t.Context(), client.InProcess(olderVoter{}), fleet.QueryInventoryRequest{Query: "SELECT 1", Only: []fleet.NodeID{"a"}})
	testcheck.NoError(t, err)
	if a.Hosts != 7 {
		t.Errorf("got %+v, want the voter's result", a)
	}
}
