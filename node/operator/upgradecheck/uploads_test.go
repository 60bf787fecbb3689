package upgradecheck

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path"
	"testing"

	"fleet/node/api/client"
	"fleet/node/lib/testcheck"
)

// oldVoter answers like a voter that accepts a reader as the owner of uploads. This release no longer stores those.
type oldVoter struct{}

func (oldVoter) RoundTrip(req *http.Request) (*http.Response, error) {
	var asked struct{ Operator, Operation string }
	if err := json.NewDecoder(req.Body).Decode(&asked); err != nil {
		return nil, err
	}

	w := httptest.NewRecorder()
	if path.Base(req.URL.Path) == "CheckAccess" {
		allowed := asked.Operator == "auditor" && asked.Operation == "ReplaySession"
		fmt.Fprintf(w, `{"Allowed": %t}`, allowed)
	} else {
		fmt.Fprint(w, `{"Notifications": [
			{"Name": "viewers-output", "Owner": "viewer", "S3": {"Output": true}},
			{"Name": "viewers-events", "Owner": "viewer", "S3": {}},
			{"Name": "viewers-hook", "Owner": "viewer"},
			{"Name": "auditors-output", "Owner": "auditor", "S3": {"Output": true}}]}`)
	}
	return w.Result(), nil
}

func TestUploadOfOutputThatItsOwnerCannotRead(t *testing.T) {
	var r Report
	testcheck.NoError(t, checkOutputUploads(t.Context(), client.InProcess(oldVoter{}), &r))
	checkReport(t, "uploads", r, []string{"viewers-output"}, "")
}
