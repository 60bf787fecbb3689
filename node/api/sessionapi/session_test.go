package sessionapi

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/api/apicall"
	"fleet/node/api/scope"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/policy"
)

// slowClient takes ten seconds to accept each write.
type slowClient struct {
	http.ResponseWriter
	deadline time.Time
}

func (c *slowClient) SetWriteDeadline(deadline time.Time) error {
	c.deadline = deadline
	return nil
}

func (c *slowClient) Write(b []byte) (int, error) {
	time.Sleep(10 * time.Second)
	if time.Now().After(c.deadline) {
		return 0, os.ErrDeadlineExceeded
	}
	return len(b), nil
}

func TestReplayOutlastsWriteTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := &Handlers{Recording: func(_ context.Context, _ fleet.CommandID, to io.Writer) error {
			for range 100 {
				if _, err := io.WriteString(to, "chunk"); err != nil {
					return err
				}
			}
			return nil
		}}
		w := &slowClient{httptest.NewRecorder(), time.Now().Add(apicall.WriteTimeout)}
		c := &apicall.Call{
			Scope:      &scope.Scope{May: policy.OfRules(policy.BuiltIn("auditor").Rules)},
			Writer:     &apicall.Writer{ResponseWriter: w},
			Controller: http.NewResponseController(w),
		}

		req := &fleet.ReplaySessionRequest{CommandId: "00000000-0000-4000-8000-000000000000"}
		testcheck.NoError(t, h.ReplaySession(t.Context(), c, req))
	})
}
