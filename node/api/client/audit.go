package client

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"

	"fleet/node/fleet"
	"fleet/node/trust/ops"
)

// AuditEnd is the last line of the response to an operation that reads the audit trail. Before
// it come the lines of the result, and empty lines as heartbeats.
type AuditEnd struct {
	End   any        `json:"End"` // the operation's summary
	Error *ErrorBody `json:"Error,omitempty"`
}

// ListAudit calls each with the matching lines of the audit trail, oldest first. A line is
// valid only during the call.
func (c *Client) ListAudit(ctx context.Context, req fleet.ListAuditRequest,
	each func(line []byte) error) (*fleet.ListAuditResult, error) {
	result := new(fleet.ListAuditResult)
	return result, c.readAuditStream(ctx, ops.ListAudit.Name, req, result, each)
}

// ExportAudit calls each with the signed checkpoint, and then with the lines of a period.
func (c *Client) ExportAudit(ctx context.Context, req fleet.ExportAuditRequest, each func(line []byte) error) error {
	return c.readAuditStream(ctx, ops.ExportAudit.Name, req, nil, each)
}

// ListPastAccess calls each with every way in which someone could reach a host during a period.
func (c *Client) ListPastAccess(ctx context.Context, req fleet.ListPastAccessRequest,
	each func(fleet.HostAccess)) (*fleet.ListPastAccessResult, error) {
	result := new(fleet.ListPastAccessResult)
	return result, c.readAuditStream(ctx, ops.ListPastAccess.Name, req, result, func(line []byte) error {
		var row fleet.HostAccess
		if err := json.Unmarshal(line, &row); err != nil {
			return fmt.Errorf("response to %s: %w", ops.ListPastAccess.Name, err)
		}
		each(row)
		return nil
	})
}

// VerifyAudit has every voter check its copy of the audit trail.
func (c *Client) VerifyAudit(ctx context.Context) (*fleet.VerifyAuditResult, error) {
	result := new(fleet.VerifyAuditResult)
	return result, c.readAuditStream(ctx, ops.VerifyAudit.Name, fleet.VerifyAuditRequest{}, result, func([]byte) error { return nil })
}

// readAuditStream reads a stream of audit lines. It retries failures before the first line for up
// to Options.Timeout.
func (c *Client) readAuditStream(ctx context.Context, operation string, req, result any, each func(line []byte) error) error {
	body, err := encode(req)
	if err != nil {
		return err
	}
	r := request{operation: operation, body: body, stale: c.opts.Stale}

	retries, cancel := context.WithTimeout(ctx, c.opts.Timeout)
	defer cancel()

	var failed error // an error after the first line, which is not retried
	_, err = c.withRetries(retries, func(attempt context.Context) ([]byte, error) {
		// The timeout limits the retries, not the stream. Take only the addresses to skip from attempt.
		streamCtx := context.WithValue(ctx, skipKey{}, attempt.Value(skipKey{}))

		began := false
		err := c.auditOnce(streamCtx, r, result, func(line []byte) error {
			began = true
			return each(line)
		})
		if began {
			// A retry would deliver the same lines again.
			failed = err
			return nil, nil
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
	idleTimer := cancelWhenIdle(cancel)
	defer idleTimer.Stop()

	res, err := c.post(ctx, r)
	if err != nil {
		return c.streamError(ctx, err)
	}
	defer res.Body.Close() //nolint:errcheck // nothing is written

	in := bufio.NewReaderSize(res.Body, 2*maxEventLine)
	for {
		line, err := in.ReadSlice('\n')
		idleTimer.Stop() // the callback may block on a pager
		if err != nil {
			return c.streamError(ctx, fleet.Errorf(fleet.Unavailable, "the response to %s ended early: %w", r.operation, err))
		}
		if bytes.HasPrefix(line, []byte(`{"End":`)) {
			return readAuditEnd(r.operation, line, result)
		}

		// An empty line is a heartbeat.
		if text := line[:len(line)-1]; len(text) > 0 {
			if err := each(text); err != nil {
				return err
			}
		}
		idleTimer.Reset(streamIdleTimeout)
	}
}

// readAuditEnd decodes the last line of a stream into result, or returns the error that it carries.
func readAuditEnd(operation string, line []byte, result any) error {
	end := AuditEnd{End: result}
	if err := json.Unmarshal(line, &end); err != nil {
		return fmt.Errorf("response to %s: %w", operation, err)
	}
	if end.Error != nil {
		return end.Error.Err()
	}
	return nil
}
