package client

// This file decides whether to repeat a failed request, and on which voter. Any voter can serve a
// request, so a retry normally moves on to the next address, with exponential backoff.

import (
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/sleep"
)

// skipKey is the context key for the addresses that a call must not retry.
type skipKey struct{}

// withRetries calls f until it succeeds, fails permanently or times out.
//
// Errors of kind NoQuorum have two meanings. If no address responded, all are tried again. If a
// voter reported that it has no quorum, each other address is tried within noQuorumTimeout, and
// that report is returned if none responds.
func (c *Client) withRetries(ctx context.Context, f func(context.Context) ([]byte, error)) ([]byte, error) {
	backoff := newBackoff()
	history := retryHistory{noQuorumAt: map[string]bool{}}

	for {
		// Each attempt gets a copy, because net/http can continue a dial after the attempt has ended.
		attempt := context.WithValue(ctx, skipKey{}, maps.Clone(history.noQuorumAt))
		answer, err := f(attempt)
		if err == nil {
			return answer, nil
		}
		if history.exhausted(err) {
			return nil, history.bestErr
		}
		history.keepBestError(ctx, err)

		// A voter without a quorum may only be cut off from the others. Try them, but briefly.
		voterLacksQuorum := fleet.KindOf(err) == fleet.NoQuorum && !errors.Is(err, errNoneAnswered)
		if voterLacksQuorum {
			if !history.quorumLost() { // only the first such report shortens the deadline
				var cancel context.CancelFunc
				ctx, cancel = context.WithTimeout(ctx, noQuorumTimeout)
				defer cancel()
			}
			history.noQuorumAt[c.Address()] = true
		}

		if !retryable(err) || ctx.Err() != nil {
			return nil, history.bestErr
		}
		if !c.awaitRetry(ctx, err, backoff.Next()) {
			return nil, history.bestErr
		}
	}
}

// retryHistory is what the failed attempts of one call have shown.
type retryHistory struct {
	bestErr error // the error to return if no attempt succeeds

	// noQuorumAt has the addresses that reported no quorum. Each has already waited for one, so
	// dialAny skips them.
	noQuorumAt map[string]bool
}

// quorumLost reports whether a voter has responded that it has no quorum.
func (h *retryHistory) quorumLost() bool { return len(h.noQuorumAt) > 0 }

// exhausted reports whether err ends the search for another voter after one had no quorum.
func (h *retryHistory) exhausted(err error) bool {
	if !h.quorumLost() {
		return false
	}

	switch fleet.KindOf(err) {
	case fleet.Expired:
		// This voter blames the local clock, but the one without a quorum accepted that clock. The
		// lack of a quorum is the better explanation.
		return true
	case fleet.NoQuorum:
		return errors.Is(err, errNoneAnswered)
	}
	return false
}

// keepBestError keeps err, unless an earlier error explains more. That is so if err is only the
// call's timeout, or the silence of the remaining addresses after a report of no quorum.
func (h *retryHistory) keepBestError(ctx context.Context, err error) {
	noVoterLeft := h.quorumLost() && errors.Is(err, errNoneAnswered)
	informative := ctx.Err() == nil && !noVoterLeft
	if h.bestErr == nil || informative {
		h.bestErr = err
	}
}

// awaitRetry chooses the host for the attempt after err, and waits. It returns false if ctx leaves
// no time for that attempt.
func (c *Client) awaitRetry(ctx context.Context, err error, backoff time.Duration) bool {
	pause := backoff/2 + rand.N(backoff/2)
	after := fleet.RetryAfterOf(err)
	if after <= 0 {
		c.rotateAddress()
		return sleep.For(ctx, pause)
	}

	// The host is healthy but throttling, and switching hosts would only spread the overload. Add
	// jitter, so that throttled clients do not all retry at once.
	pause = max(pause, after+rand.N(after/2+1))
	if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) < pause {
		return false
	}
	return sleep.For(ctx, pause)
}

// retryable reports whether the same request may succeed later or on another host.
func retryable(err error) bool {
	switch fleet.KindOf(err) {
	case fleet.Unavailable, fleet.Unknown, fleet.NoQuorum, fleet.NotLeader:
		return true
	case fleet.Throttled:
		return fleet.RetryAfterOf(err) > 0
	}
	return false
}

func newBackoff() *sleep.Backoff { return &sleep.Backoff{First: firstBackoff, Max: longestBackoff} }
