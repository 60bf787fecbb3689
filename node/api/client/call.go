package client

// This file sends a request and reads its response. A request is encoded once, and then posted as
// JSON until an attempt succeeds (see retry.go). A mutation also carries a proof, which is the
// operator's signature of the operation and its body.

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"

	"fleet/node/fleet"
	"fleet/node/lib/bounded"
	"fleet/node/trust/ops"
	"fleet/raftfsm/entry"
)

// request is an encoded request, reused for retries.
type request struct {
	operation string
	body      []byte
	proof     []byte // nil for reads
	stale     bool
}

// CallStale is like Call, but allows a stale read that needs no quorum.
func (c *Client) CallStale(ctx context.Context, operation string, req, resp any) error {
	const stale = true
	return c.call(ctx, operation, req, resp, stale)
}

// Call sends one request. resp may be nil, and a nil req is an empty request. Mutations are
// signed. Transient failures are retried until the timeout, with the same proof for a
// mutation.
func (c *Client) Call(ctx context.Context, operation string, req, resp any) error {
	return c.call(ctx, operation, req, resp, c.opts.Stale)
}

func (c *Client) call(ctx context.Context, operation string, req, resp any, stale bool) error {
	op, ok := ops.Lookup(operation)
	if !ok {
		return fleet.Errorf(fleet.Invalid, "there is no operation %q", operation)
	}

	body, err := encode(req)
	if err != nil {
		return err
	}
	if operation == ops.SendCommand.Name {
		// A patch command gets its baselines added, and a large request is packed.
		if body, err = c.bindBody(ctx, body); err != nil {
			return err
		}
	}

	var proof []byte
	if op.Class == ops.Signed {
		// Client.Review previews changes by running their calls as a rehearsal, with a list in the
		// context. Such a call only adds its change to that list, and sends nothing.
		if collected, rehearsing := ctx.Value(rehearsalKey{}).(*[]fleet.ProposedChange); rehearsing {
			return collectChange(collected, operation, req, body)
		}
		if err := c.reviewChange(ctx, operation, req); err != nil {
			return err
		}

		// Sign once for all retries, so that the fleet applies the change at most once.
		if proof, err = c.sign(ctx, operation, body); err != nil {
			return err
		}
	}

	// The contents of definitions travel outside the signed bytes, so they are added after signing.
	if d, ok := req.(*defineBatch); ok {
		if body, err = d.envelope(body); err != nil {
			return err
		}
	}

	return c.send(ctx, request{operation: operation, body: body, proof: proof, stale: stale}, resp)
}

// send sends an encoded request with retries, and decodes the response into resp unless that is nil.
func (c *Client) send(ctx context.Context, r request, resp any) error {
	// The timeout starts only now, because a review or a signature can wait for a person.
	if _, hasDeadline := ctx.Deadline(); !hasDeadline {
		timeout := c.opts.Timeout
		if r.operation == ops.ChangeQuorum.Name {
			timeout = max(timeout, longestOperation)
		}
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, timeout, fleet.Errorf(fleet.Unknown, "timed out after %s", timeout))
		defer cancel()
	}

	answer, err := c.withRetries(ctx, func(ctx context.Context) ([]byte, error) { return c.sendOnce(ctx, r) })
	if err != nil {
		return err
	}

	if resp == nil {
		return nil
	}
	if err := json.Unmarshal(answer, resp); err != nil {
		return fmt.Errorf("response to %s: %w", r.operation, err)
	}
	return nil
}

func encode(req any) ([]byte, error) {
	if req == nil {
		return []byte("{}"), nil
	}
	if err := checkLabelCount(req); err != nil {
		return nil, err
	}

	body, err := json.Marshal(req)
	if err != nil {
		return nil, fmt.Errorf("encode %T: %w", req, err)
	}
	return body, nil
}

// sign returns the proof for a mutation.
func (c *Client) sign(ctx context.Context, operation string, body []byte) ([]byte, error) {
	now, err := c.FleetTime(ctx)
	if err != nil {
		return nil, err
	}
	return c.newProof(ctx, c.credential(c.currentLink()), operation, fleet.Sum(body), now)
}

// sendOnce makes a single attempt, and returns the body of the response.
func (c *Client) sendOnce(ctx context.Context, r request) ([]byte, error) {
	if answer := c.takePrefetched(r); answer != nil {
		return answer, nil
	}

	res, err := c.post(ctx, r)
	if err != nil {
		return nil, err
	}
	defer res.Body.Close() //nolint:errcheck // nothing is written

	answer, err := bounded.Read(res.Body, MaxResponse)
	if fleet.KindOf(err) == fleet.TooLarge {
		return nil, fleet.Errorf(fleet.TooLarge, "the response to %s exceeds %d bytes", r.operation, MaxResponse)
	}
	if err != nil && ctx.Err() != nil {
		return nil, contextError(ctx, r)
	}
	if err != nil {
		return nil, fleet.Errorf(fleet.Unknown, "connection closed during the response: %w", err)
	}
	return answer, nil
}

func (c *Client) newRequest(ctx context.Context, r request) (*http.Request, error) {
	req, err := r.httpRequest(ctx)
	if err != nil {
		return nil, err
	}
	c.setAuditHeaders(req)
	return req, nil
}

func (r request) httpRequest(ctx context.Context) (*http.Request, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://fleet"+PathPrefix+r.operation, bytes.NewReader(r.body))
	if err != nil {
		return nil, fmt.Errorf("make request: %w", err)
	}

	req.Header.Set("Content-Type", "application/json")
	req.Header.Set(LevelHeader, fmt.Sprint(entry.MaxLevel))
	if r.stale {
		req.Header.Set(ConsistencyHeader, ConsistencyStale)
	}
	if r.proof != nil {
		req.Header.Set(ProofHeader, base64.RawURLEncoding.EncodeToString(r.proof))
	}
	return req, nil
}

// post sends one request and returns the response if its status is 2xx.
func (c *Client) post(ctx context.Context, r request) (*http.Response, error) {
	req, err := c.newRequest(ctx, r)
	if err != nil {
		return nil, err
	}
	res, err := c.currentLink().http.Do(req)
	if err != nil {
		return nil, sendError(ctx, r, err)
	}
	if res.StatusCode/100 == 2 {
		return res, nil
	}

	defer res.Body.Close() //nolint:errcheck // nothing is written
	return nil, responseError(r.operation, res)
}

// responseError reads the error from a response whose status is not 2xx.
func responseError(operation string, res *http.Response) error {
	b, err := bounded.Excerpt(res.Body, maxError)
	if err != nil {
		return fleet.Errorf(fleet.Unknown, "connection closed during the response: %w", err)
	}

	refused := explainOldVoter(operation, ParseError(res.StatusCode, b))
	if refused.Kind == fleet.Throttled {
		refused.RetryAfter = retryAfter(res.Header.Get("Retry-After"))
	}
	return refused
}

// contextError returns the error for a request whose context ended before the response arrived.
func contextError(ctx context.Context, r request) error {
	cause := context.Cause(ctx)
	fleetCause, hasFleetCause := errors.AsType[*fleet.Error](cause)
	if hasFleetCause && r.operation == ops.WatchCommand.Name {
		return fleetCause // such as the stream's idle timeout, to which the hints below do not apply
	}

	var e *fleet.Error
	switch {
	case errors.Is(ctx.Err(), context.Canceled):
		e = fleet.Errorf(fleet.Unknown, "interrupted while waiting for the response to %s", r.operation)
	case hasFleetCause:
		e = fleet.Errorf(fleetCause.Kind, "no response to %s: %s", r.operation, fleetCause.Message)
	default:
		e = fleet.Errorf(fleet.Unknown, "timed out waiting for the response to %s", r.operation)
	}

	if isMutation := r.proof != nil; isMutation {
		return e.WithHint("the operation may have succeeded: check before you retry")
	}
	return e.Because(fleet.ReadTimedOut).WithHint("increase --timeout, or use --stale if one host's local state is enough")
}

// sendError classifies an error from an HTTP round trip.
func sendError(ctx context.Context, r request, err error) error {
	var e *fleet.Error
	switch {
	case ctx.Err() != nil && errors.Is(err, context.Cause(ctx)):
		// The cause can be a *fleet.Error too, which the next case would take for a dial error.
		return contextError(ctx, r)
	case errors.As(err, &e):
		return e // a dial error, so nothing was sent
	case ctx.Err() != nil:
		return contextError(ctx, r)
	}
	return fleet.Errorf(fleet.Unknown, "connection closed before the response: %w", unwrapURL(err))
}
