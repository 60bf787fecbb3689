package rpc

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
)

// CallAgreeingVoters returns the response that k voters give, so that one stolen voter cannot
// choose it. With an error, it returns the responses that it got.
func CallAgreeingVoters[Req, Resp any](ctx context.Context, op Op[Req, Resp], c *Client, voters []fleet.NodeID,
	k int, req *Req) (agreed *Resp, others []*Resp, failure error) {
	votes := map[string]int{}
	for _, i := range rand.Perm(len(voters)) {
		resp, err := op.Call(ctx, c, QuorumHost(voters[i]), req)
		if err != nil {
			failure = cmp.Or(failure, err) // keep the first error
			continue
		}

		key := string(wire.MustMarshal(resp))
		votes[key]++
		if votes[key] >= k {
			return resp, nil, nil
		}
		others = append(others, resp)
	}
	return nil, others, cmp.Or(failure, errors.New("the voters' answers differ"))
}
