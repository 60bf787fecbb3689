package sessionbroker

// This file has the calls that a host makes during a session to the voters, the servers that hold the
// fleet's state. A voter's response can report that the operator has lost access, which ends the
// session.

import (
	"context"
	"net"
	"time"

	"fleet/node/fleet"
	"fleet/node/peer/rpc"
)

const (
	// revocationPoll is how often a host asks the voters whether a session's operator still has
	// permission.
	revocationPoll = 10 * time.Second

	// cutOffNotice is how long before sessionwire.MaxUnconfirmed a terminal is warned.
	cutOffNotice = 10 * time.Minute

	// revocationTimeout limits that check when the connection breaks.
	revocationTimeout = 2 * time.Second

	// voterHedgeDelay is how long to wait for a voter before trying another.
	voterHedgeDelay = 800 * time.Millisecond

	// flushTimeout is how long the end of a session waits for voters to store its summary.
	flushTimeout = 2 * time.Second
)

// callVoter calls any voter. A denial other than the end of access may be specific to one
// voter, such as one with an outdated trust.json, so the others are tried too.
func callVoter[Req, Resp any](ctx context.Context, h Host, method rpc.Op[Req, Resp], req *Req) (*Resp, error) {
	isFinal := func(err error) bool { return endOfAccess(err) != nil }
	return rpc.CallAnyVoterUntil(ctx, method, h.RPC(), h.Voters(), voterHedgeDelay, req, isFinal)
}

// sendChunk delivers a chunk of a recording, and calls end if access has ended. Users
// see its error, so the details go to the log.
func (p *Part) sendChunk(ctx context.Context, req *rpc.RecordRequest, end context.CancelCauseFunc) error {
	_, err := callVoter(ctx, p.host, rpc.MethodRecord, req)
	if err == nil {
		return nil
	}

	// Voters store a chunk before they check the operator's access, so this denial loses nothing.
	if cause := endOfAccess(err); cause != nil {
		end(cause)
		return nil
	}

	p.host.Log("sessions").Warn("cannot deliver a recording to the voters", "session", req.Command, "err", err)
	if fleet.KindOf(err) == fleet.TooLarge {
		return fleet.Errorf(fleet.TooLarge, "size limit reached")
	}
	return fleet.Errorf(fleet.Unavailable, "voters are unavailable or out of space")
}

// revocableConn checks for a revocation before it returns a read error. Voters disconnect a
// revoked operator, whose processes must then be killed. After an ordinary hangup they may
// keep running.
type revocableConn struct {
	net.Conn
	checkRevoked func()
}

func (c *revocableConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if err != nil {
		c.checkRevoked()
	}
	return n, err
}
