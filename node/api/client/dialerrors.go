package client

// This file turns the failures of a dial, one for each address, into a single error for the user.
// It distinguishes a fleet that rejects the operator from one that cannot be reached.

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	"fleet/node/fleet"
)

// errNoneAnswered is wrapped by the error returned when no address responds.
var errNoneAnswered = errors.New("no address responded")

// errHungUp means that the host closed the connection, as a non-voter does when it has no
// voter to forward to. The host might also not belong to the fleet.
var errHungUp = errors.New("connection closed without a response; the host may be a non-voter that cannot reach any voter")

// hiddenError wraps an error for errors.Is without adding any text.
type hiddenError struct{ error }

func (hiddenError) Error() string   { return "" }
func (e hiddenError) Unwrap() error { return e.error }

type dialFailure struct {
	addr string
	err  error
}

// rejected reports whether a fleet host rejected the operator. Errors from the local agent do
// not count.
func (f dialFailure) rejected() bool {
	switch fleet.KindOf(f.err) {
	case fleet.Unauthenticated, fleet.Expired, fleet.Denied, fleet.Throttled:
		return !f.fromAgent()
	}
	return false
}

func (f dialFailure) fromAgent() bool {
	_, ok := errors.AsType[agentError](f.err)
	return ok
}

// combineFailures merges the errors of several addresses. A rejection of the operator takes
// precedence over connection failures.
func (c *Client) combineFailures(failures []dialFailure) error {
	for _, f := range failures {
		if fleet.FleetTooOld.In(f.err) {
			return f.err
		}
		if e, ok := errors.AsType[*fleet.Error](f.err); ok && f.rejected() {
			return c.rejection(e.Kind, failures).WithHint("%s", fleet.HintOf(f.err))
		}
	}

	e := fleet.Errorf(fleet.NoQuorum, "no voter of %s is reachable:%s", c.cred.Name, listFailures(failures))
	e.Err = hiddenError{errNoneAnswered}

	// Two failures have a more useful hint than the general one.
	for _, f := range failures {
		agentDenied := f.fromAgent() && fleet.KindOf(f.err) == fleet.Denied
		_, notVoter := errors.AsType[notVoterError](f.err)
		if agentDenied || notVoter {
			return e.WithHint("%s", fleet.HintOf(f.err))
		}
	}
	return e.WithHint("check that the hosts are running (fleet status on one of them) and that this machine can reach the port; " +
		"to try another address, use --connect IP:PORT")
}

// rejection describes a dial in which at least one voter rejected the operator.
func (c *Client) rejection(kind fleet.Kind, failures []dialFailure) *fleet.Error {
	first := failures[0]
	if len(failures) == 1 {
		return fleet.Errorf(kind, "%s: %s", first.addr, first.err)
	}
	if addrs := addrsIfSameError(failures); addrs != nil {
		return fleet.Errorf(kind, "no voter of %s accepts %s: %s (tried: %s)",
			c.cred.Name, c.cred.Operator, first.err, strings.Join(addrs, ", "))
	}
	return fleet.Errorf(kind, "no voter of %s accepts %s:%s", c.cred.Name, c.cred.Operator, listFailures(failures))
}

// listFailures returns an indented line for each address.
func listFailures(failures []dialFailure) string {
	var text strings.Builder
	for _, f := range failures {
		fmt.Fprintf(&text, "\n  %s: %s", f.addr, f.err)
	}
	return text.String()
}

// addrsIfSameError returns the failed addresses if all have the same error text, or else nil.
func addrsIfSameError(failures []dialFailure) []string {
	var addrs []string
	for _, f := range failures {
		if f.err.Error() != failures[0].err.Error() {
			return nil
		}
		addrs = append(addrs, f.addr)
	}
	return addrs
}

// explainTimeout replaces the error of a dial that timed out with one that says how long it waited.
func explainTimeout(ctx context.Context, began time.Time, err error) error {
	if kind := fleet.KindOf(err); kind != fleet.Other && kind != fleet.Unavailable {
		return err // the host responded, so this is not a timeout
	}

	var netErr net.Error
	timedOut := errors.As(err, &netErr) && netErr.Timeout()
	if timedOut || ctx.Err() != nil {
		return fleet.Errorf(fleet.Unavailable, "no response within %s", time.Since(began).Round(100*time.Millisecond))
	}
	return err
}
