package rpc

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/hedge"
)

// CallAnyVoter calls an idempotent method that any of the given voters can serve. It starts
// with the voter that last responded, and tries the next after a failure or after hedgeDelay,
// so an offline voter causes that delay only once. A fleet.Denied error is final.
func CallAnyVoter[Req, Resp any](ctx context.Context, op Op[Req, Resp], c *Client, voters []fleet.NodeID, hedgeDelay time.Duration, req *Req) (*Resp, error) {
	denied := func(err error) bool { return fleet.KindOf(err) == fleet.Denied }
	return CallAnyVoterUntil(ctx, op, c, voters, hedgeDelay, req, denied)
}

// CallAnyVoterUntil is like CallAnyVoter, with a function that selects the errors that are final.
func CallAnyVoterUntil[Req, Resp any](ctx context.Context, op Op[Req, Resp], c *Client, voters []fleet.NodeID, hedgeDelay time.Duration, req *Req,
	final func(error) bool) (*Resp, error) {
	voters = c.voterOrder(voters)

	// hedge.First moves on to the next voter after any error. A final error must stop it, so that is
	// returned inside a successful answer.
	type answer struct {
		voter    fleet.NodeID
		resp     *Resp
		finalErr error
	}
	callVoter := func(ctx context.Context, i int, _ func()) (answer, error) {
		resp, err := op.Call(ctx, c, QuorumHost(voters[i]), req)
		if err != nil && !final(err) {
			return answer{}, fmt.Errorf("%s: %w", voters[i], err)
		}
		return answer{voter: voters[i], resp: resp, finalErr: err}, nil
	}

	first, failures := hedge.First(ctx, len(voters), hedgeDelay, callVoter)
	if answered := first.voter != ""; !answered {
		failures = append(failures, context.Cause(ctx))
		if err := errors.Join(failures...); err != nil {
			return nil, err
		}
		return nil, fleet.Errorf(fleet.Unavailable, "no voter is available")
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	c.lastVoter = first.voter
	return first.resp, first.finalErr
}

// voterOrder returns a copy of voters in the order in which to call them.
func (c *Client) voterOrder(voters []fleet.NodeID) []fleet.NodeID {
	// Shuffle to balance the load across voters.
	voters = slices.Clone(voters)
	rand.Shuffle(len(voters), func(i, j int) { voters[i], voters[j] = voters[j], voters[i] })

	c.mu.Lock()
	defer c.mu.Unlock()
	first := slices.Index(voters, c.lastVoter)
	if first < 0 { // prefer a voter that is already connected
		first = slices.IndexFunc(voters, func(id fleet.NodeID) bool {
			return c.uplinks[QuorumHost(id)] != nil || c.conns[QuorumHost(id)] != nil
		})
	}
	if first > 0 {
		voters[0], voters[first] = voters[first], voters[0]
	}
	return voters
}
