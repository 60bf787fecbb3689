package rootkeys

import (
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/identity"
)

type answer fleet.DescribeRootKeyResult

func (a answer) RoundTrip(*http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	err := json.NewEncoder(w).Encode(a)
	return w.Result(), err
}

func TestEveryVoterMustApprove(t *testing.T) {
	key := identity.KeyFromSeed([32]byte{1})
	approved := fleet.RootKeyConfirmation{Key: key.Public().Text(), Approval: []byte{1}}
	for name, c := range map[string]struct {
		last fleet.RootKeyConfirmation
		want error
	}{
		"approved":  {approved, nil},
		"waiting":   {fleet.RootKeyConfirmation{Key: approved.Key}, ErrNotApproved},
		"other key": {fleet.RootKeyConfirmation{Key: "other", Approval: []byte{1}}, ErrNotApproved},
	} {
		api := client.InProcess(answer{Voters: []fleet.RootKeyVoter{{RootKeyConfirmation: approved}, {RootKeyConfirmation: approved}, {RootKeyConfirmation: c.last}}})
		if _, err := (&Change{API: api, key: key}).collectApprovals(t.Context()); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}
}
