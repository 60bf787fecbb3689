package logins

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"testing"

	"fleet/node/fleet"
)

func TestSendPasswordFailsWithoutALease(t *testing.T) {
	for name, c := range map[string]struct {
		status int
		body   any
		want   fleet.Kind
	}{
		"refusal":       {http.StatusForbidden, Refusal{Kind: fleet.Denied, Message: "no role"}, fleet.Denied},
		"not a console": {http.StatusOK, struct{}{}, fleet.Unavailable},
		"error status":  {http.StatusBadGateway, fleet.PlanLoginResult{Name: "ada"}, fleet.Unavailable},
	} {
		console := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(c.status)
			if err := json.NewEncoder(w).Encode(c.body); err != nil {
				t.Error(err)
			}
		}))
		t.Cleanup(console.Close)
		if _, err := SendPassword(t.Context(), &fleet.ProviderOffer{ConsoleURL: console.URL}, &PasswordRequest{}); fleet.KindOf(err) != c.want {
			t.Errorf("%s: got %v, want kind %s", name, err, c.want)
		}
	}
}
