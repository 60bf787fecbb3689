package client

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"time"

	"fleet/node/fleet"
	"fleet/node/trust/ops"
)

// AuditEnd is the last line of the response to ListAudit, ExportAudit and VerifyAudit. Before
// it come the lines of the result, and empty lines as heartbeats.
type AuditEnd struct {
	End   any        `json:"End"` // the operation's summary
	Error *ErrorBody `json:"Error,omitempty"`
}

// ListAudit calls each with the matching lines of the audit trail, oldest first. A line is
// valid only during the call.
func (c *Client) ListAudit(ctx context.Context, req fleet.ListAuditRequest, each func(line []byte) error) (*fleet.ListAuditResult, error) {
	result := new(fleet.ListAuditResult)
	return result, c.auditStream(ctx, ops.ListAudit.Name, req, result, each)
}

// ExportAudit calls each with the signed checkpoint, and then with the lines of a period.
func (c *Client) ExportAudit(ctx context.Context, req fleet.ExportAuditRequest, each func(line []byte) error) error {
	return c.auditStream(ctx, ops.ExportAudit.Name, req, nil, each)
}

// VerifyAudit has every voter check its copy of the audit trail.
func (c *Client) VerifyAudit(ctx context.Context) (*fleet.VerifyAuditResult, error) {
	result := new(fleet.VerifyAuditResult)
	return result, c.auditStream(ctx, ops.VerifyAudit.Name, fleet.VerifyAuditRequest{}, result, func([]byte) error { return nil })
}

// auditStream reads a stream of audit lines. It retries failures before the first line for up
// to Options.Timeout.
func (c *Client) auditStream(ctx context.Context, operation string, req, result any, each func(line []byte) error) error {
	body, err := encode(req)
	if err != nil {
		return err
	}
	retries, cancel := context.WithTimeout(ctx, c.opts.Timeout)
	defer cancel()
	var failed error // an error after the first line, which is not retried
	_, err = c.withRetries(retries, func(attempt context.Context) ([]byte, error) {
		began := false
		ctx := context.WithValue(ctx, skipKey{}, attempt.Value(skipKey{}))
		err := c.auditOnce(ctx, request{operation: operation, body: body, stale: c.opts.Stale}, result, func(line []byte) error {
			began = true
			return each(line)
		})
		if began {
			failed, err = err, nil
		}
		return nil, err
	})
	if err != nil {
		return err
	}
	return failed
}

func (c *Client) auditOnce(ctx context.Context, r request, result any, each func(line []byte) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	idleTimer := time.AfterFunc(streamIdleTimeout, func() { cancel(fleet.Errorf(fleet.Unavailable, "no data from the host for %s", streamIdleTimeout)) })
	defer idleTimer.Stop()
	res, err := c.post(ctx, r)
	if err != nil {
		return c.streamError(ctx, err)
	}
	defer res.Body.Close() //nolint:errcheck // nothing is written
	for in := bufio.NewReaderSize(res.Body, 2*maxEventLine); ; idleTimer.Reset(streamIdleTimeout) {
		line, err := in.ReadSlice('\n')
		idleTimer.Stop() // the callback may block on a pager
		switch {
		case err != nil:
			return c.streamError(ctx, fleet.Errorf(fleet.Unavailable, "the response to %s ended early: %w", r.operation, err))
		case bytes.HasPrefix(line, []byte(`{"End":`)):
			end := AuditEnd{End: result}
			if err := json.Unmarshal(line, &end); err != nil {
				return fmt.Errorf("response to %s: %w", r.operation, err)
			} else if end.Error != nil {
				return end.Error.Err()
			}
			return nil
		case len(line) > 1:
			if err := each(line[:len(line)-1]); err != nil {
				return err
			}
		}
	}
}
