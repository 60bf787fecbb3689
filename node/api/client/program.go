package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/bounded"
	"fleet/node/trust/ops"
	"fleet/raftfsm/entry"
)

// UploadTime is the timeout for uploading a binary to one voter and copying it to a second.
func UploadTime(size int64) time.Duration { return 10*time.Minute + 2*fleet.BinaryTime(size) }

// PutProgram uploads a binary, unless the connected quorum member already has it. open is
// called for each attempt, and must return the binary from its start.
func (c *Client) PutProgram(ctx context.Context, d fleet.Digest, size int64, open func() (io.ReadCloser, error)) error {
	var existing fleet.DescribeProgramResult
	if err := ops.DescribeProgram.Call(ctx, c, fleet.DescribeProgramRequest{Digest: d.String()}, &existing); err != nil {
		return err
	}
	if existing.Here {
		return nil
	}

	timeout := UploadTime(size)
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, fleet.Errorf(fleet.Unknown, "timed out after %s", timeout))
	defer cancel()
	_, err := c.withRetries(ctx, func(ctx context.Context) ([]byte, error) {
		body, err := open()
		if err != nil {
			return nil, err
		}
		return c.putOnce(ctx, d, size, body)
	})
	return err
}

func (c *Client) putOnce(ctx context.Context, d fleet.Digest, size int64, body io.ReadCloser) (_ []byte, err error) {
	r := request{operation: ops.PutProgram.Name}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://fleet"+PathPrefix+r.operation, body)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("make request: %w", err), body.Close())
	}
	req.ContentLength = size
	req.Header.Set("Content-Type", "application/octet-stream")
	req.Header.Set(LevelHeader, fmt.Sprint(entry.MaxLevel))
	req.Header.Set(DigestHeader, d.String())
	c.setAuditHeaders(req)

	// Use a copy of the HTTP client, so that the longer timeout applies only to this upload.
	uploader := *c.currentLink().http
	if t, ok := uploader.Transport.(*http.Transport); ok {
		t = t.Clone()
		t.ResponseHeaderTimeout = UploadTime(size) // the response waits for the second copy
		defer t.CloseIdleConnections()
		uploader.Transport = t
	}

	res, err := uploader.Do(req) // closes body
	if err != nil {
		return nil, sendError(ctx, r, err)
	}
	defer func() { err = errors.Join(err, res.Body.Close()) }()

	answer, err := bounded.Excerpt(res.Body, maxError)
	if err != nil {
		return nil, fleet.Errorf(fleet.Unknown, "connection closed during the response: %w", err)
	}
	if res.StatusCode/100 != 2 {
		return nil, explainOldVoter(ops.PutProgram.Name, ParseError(res.StatusCode, answer))
	}
	var put fleet.PutProgramResult
	if err := json.Unmarshal(answer, &put); err != nil {
		return nil, fmt.Errorf("response to %s: %w", r.operation, err)
	}
	return answer, nil
}
