package enrollment

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
	"fleet/node/transport"
	"fleet/raftfsm/entry"
)

// This file has a joining host's exchange with one other host: it sends a hello, and reads an answer.
// The answer has a certificate, a refusal, or the addresses of quorum members to ask instead (a
// redirect). joiner.go chooses the hosts to ask.

// askOne contacts one host. It returns a reply, addresses to try instead, or an error that
// applies only to this host.
func (j *joiner) askOne(ctx context.Context, addr string) (_ *quorumReply, redirect []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	conn, err := transport.DialJoin(ctx, j.dial, addr, j.root, j.now)
	switch {
	case errors.Is(err, transport.ErrHandshakeStalled):
		return nil, nil, fleet.Errorf(fleet.Unavailable, "%w", err).
			WithHint("the port is open, so check the MTU between the hosts, and that the agent does not hang; for details, run: fleet doctor %s", addr)
	case ctx.Err() == nil && fleet.HungUp(err): // too many connections, or too many from one address
		return nil, nil, errBusy
	case err != nil:
		return nil, nil, err
	}
	defer conn.Close() //nolint:errcheck // the response was read, or an earlier error is returned

	// Stop waiting once another host has responded.
	stop := context.AfterFunc(ctx, func() { conn.Close() }) //nolint:errcheck // as above
	defer stop()

	deadline, _ := ctx.Deadline()
	if err := conn.SetDeadline(deadline); err != nil {
		return nil, nil, err
	}

	// Only a quorum member gets the request. Any other host is asked just for addresses.
	var msg hello
	if conn.Peer.Role == fleet.RoleQuorum {
		msg, err = j.hello(conn.Peer)
		if err != nil {
			return nil, nil, err
		}
	}
	msg.Version = 1
	msg.Level = entry.MaxLevel

	sent := j.now()
	a, err := exchangeJoin(conn, &msg)
	if ctx.Err() == nil && fleet.HungUp(err) {
		return nil, nil, errBusy
	}
	if err != nil {
		return nil, nil, err
	}

	return j.interpret(&quorumReply{addr: addr, peer: conn.Peer, answer: a}, sent)
}

// interpret classifies the response to a request that was sent at the given time, with the same
// results as askOne. If it returns the reply, it has set its refusal or its clock offset.
func (j *joiner) interpret(reply *quorumReply, sent time.Time) (_ *quorumReply, redirect []string, _ error) {
	a := reply.answer
	isMember := reply.peer.Role == fleet.RoleQuorum

	// Only a quorum member can reject the request for good. After any other error, the remaining
	// hosts are still asked.
	if isError := a.Message != ""; isError {
		err := &fleet.Error{Kind: fleet.Kind(a.Kind), Code: a.Code, Message: a.Message, Hint: a.Hint}
		if isMember && isFinal(err) {
			reply.refusal = err
			return reply, nil, nil
		}
		return nil, nil, err
	}

	// A host that cannot issue a certificate responds with the quorum's addresses.
	if !isMember || len(a.Certificate) == 0 {
		for _, p := range a.Peers[:min(len(a.Peers), maxRedirects)] {
			redirect = append(redirect, p.Address)
		}
		return nil, redirect, nil
	}

	// This is checked for each host, so that the others are still asked if one is outdated.
	if err := j.checkFloor(a); err != nil {
		return nil, nil, err
	}

	sentWallClock := sent.Round(0) // without the monotonic reading
	reply.offset = time.Unix(0, a.Time).Sub(sentWallClock)
	return reply, nil, nil
}

// exchangeJoin sends a request, and reads the response.
func exchangeJoin(conn io.ReadWriter, msg *hello) (*answer, error) {
	if err := writeMessage(conn, msg); err != nil {
		return nil, fmt.Errorf("send join request: %w", err)
	}

	var a answer
	if err := wire.ReadMessage(conn, maxAnswer, &a); err != nil {
		return nil, fmt.Errorf("read response: %w", err)
	}
	if a.Version != 1 {
		return nil, fleet.Errorf(fleet.Invalid, "the host uses join protocol version %d; this release supports version 1", a.Version)
	}
	return &a, nil
}

// checkFloor rejects a response whose trust.json, the signed list of voters, is older than the join
// token. A stolen former voter could otherwise enroll the host with a list that still includes it.
func (j *joiner) checkFloor(a *answer) error {
	if j.floor.IsZero() {
		return nil
	}

	_, trust, err := j.parseTrust(a)
	if err != nil {
		return nil // joiner.check parses it again later, and reports the error
	}
	if err := j.floor.Check(trust); err != nil {
		return fleet.Errorf(fleet.Unauthenticated, "the join token rejects this voter: %w", err).
			WithHint("this host is outdated or has been stolen; join through another voter")
	}
	return nil
}

// isFinal reports whether a rejection is authoritative, rather than a failure that another
// quorum member might not have.
func isFinal(err *fleet.Error) bool {
	if err.Code == codeActivation || err.Code == fleet.CodeNodeRemoved {
		return true
	}
	switch err.Kind {
	case fleet.NoQuorum, fleet.NotLeader, fleet.Unavailable, fleet.Unknown, fleet.Throttled:
		return false
	}
	return true
}
