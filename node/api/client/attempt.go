package client

import (
	"context"
	"net/http"

	"fleet/node/fleet"
	"fleet/node/trust/ops"
)

type attemptKey struct{}

// ReportAttempt asks a voter about something that the client refuses to send for a lack of
// permission. If the voter agrees, it records and returns a denial. Nothing is executed.
func (c *Client) ReportAttempt(ctx context.Context, req fleet.CheckAccessRequest) error {
	return c.Call(context.WithValue(ctx, attemptKey{}, true), ops.CheckAccess.Name, req, nil)
}

func (c *Client) setAuditHeaders(req *http.Request) {
	if c.opts.Command != "" {
		req.Header.Set(CommandHeader, c.opts.Command)
	}
	if req.Context().Value(attemptKey{}) != nil {
		req.Header.Set(AttemptHeader, "true")
	}
}
