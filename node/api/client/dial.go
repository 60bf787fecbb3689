package client

// This file opens an authenticated connection to a voter, one of the hosts that replicate the
// fleet's state. The client knows several addresses, dials them with overlapping attempts, and keeps
// the first connection that succeeds. That address is tried first the next time.
//
// An attempt has three steps. The TLS handshake shows that the host belongs to the fleet's quorum.
// The client then sends a proof, which is the operator's signature for this connection, and gets a
// Welcome in reply. Finally, it checks that the host is still a voter.

import (
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/transport"
)

// dial tries the addresses in order until one answers and accepts the operator. A key in ssh-agent
// needs extra care, because each signature may prompt the user.
func (c *Client) dial(ctx context.Context) (net.Conn, error) {
	if c.cred.Key.Protection() == identity.BySSHAgent {
		return c.dialWithAgent(ctx)
	}
	return c.dialAny(ctx)
}

// dialAny connects to any address that the call has not ruled out (see withRetries). The list can
// include throughAgent, a placeholder for a tunnel through the fleet agent on this host.
func (c *Client) dialAny(ctx context.Context) (net.Conn, error) {
	c.mu.Lock()
	addresses := slices.Clone(c.addresses)
	c.mu.Unlock()
	skip, _ := ctx.Value(skipKey{}).(map[string]bool)
	addresses = slices.DeleteFunc(addresses, func(addr string) bool { return skip[addr] })

	// The agent is normally a fallback. If it is first in the list, it worked last time or is the
	// only route, and is dialed like any other address.
	var r dialResult
	agentIndex := slices.Index(addresses, throughAgent)
	if agentIsFallback := agentIndex > 0; agentIsFallback {
		direct := slices.Delete(addresses, agentIndex, agentIndex+1)
		r = c.dialBoth(ctx, direct)
	} else {
		r = c.dialEach(ctx, addresses)
	}
	if r.conn == nil {
		return nil, c.combineFailures(r.failures)
	}

	c.prefer(r.addr, r.conn.Peer.Node, r.quorum)
	return r.conn, nil
}

// dialAttempt is the outcome of dialing one of several addresses.
type dialAttempt struct {
	index  int // of the address
	conn   *transport.Conn
	quorum []string // the voter addresses that the host reported
	err    error
}

// dialEach tries addresses in order until one accepts the operator. Attempts overlap, starting
// dialStagger apart, so that the timeouts of unreachable hosts do not add up.
func (c *Client) dialEach(ctx context.Context, addresses []string) dialResult {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	var winner dialResult // the first attempt to succeed
	attempts := make(chan dialAttempt, len(addresses))
	errs := make([]error, len(addresses))
	next, inFlight := 0, 0 // next is the index of the next address to dial
	stagger := time.NewTimer(0)
	defer stagger.Stop()

	// Wait for every attempt that has started, even after a success, so that no connection leaks.
	for next < len(addresses) || inFlight > 0 {
		select {
		case <-stagger.C:
			if next == len(addresses) {
				continue
			}
			index := next
			next++
			inFlight++
			stagger.Reset(dialStagger)
			go func() {
				conn, quorum, err := c.dialOne(ctx, addresses[index])
				attempts <- dialAttempt{index: index, conn: conn, quorum: quorum, err: err}
			}()

		case a := <-attempts:
			inFlight--
			switch {
			case a.err != nil:
				errs[a.index] = a.err
			case winner.conn == nil:
				winner = dialResult{conn: a.conn, addr: addresses[a.index], quorum: a.quorum}
				cancel()
			default:
				_ = a.conn.Close() // lost the race; no request was sent
			}

			if winner.conn != nil || ctx.Err() != nil {
				next = len(addresses) // skip the remaining addresses
			}
			stagger.Reset(0) // after a failure, the next address need not wait
		}
	}
	if winner.conn != nil {
		return winner
	}

	var failures []dialFailure
	for i, err := range errs {
		if err != nil {
			failures = append(failures, dialFailure{addresses[i], err})
		}
	}
	return dialResult{failures: failures}
}

// dialOne connects to one address, authenticates the operator and verifies that the host is a voter.
func (c *Client) dialOne(parent context.Context, addr string) (_ *transport.Conn, quorum []string, _ error) {
	ctx, cancel := context.WithTimeout(parent, dialTimeout)
	defer cancel()
	began := time.Now() // monotonic time, not fleet time

	const anyMember = ""
	conn, err := transport.DialAPI(ctx, c.dialer(addr), addr, c.cred.Fleet, anyMember, c.opts.Now)
	var agent agentError
	switch {
	case errors.As(err, &agent):
		return nil, nil, agent
	case errors.Is(err, io.EOF):
		return nil, nil, errHungUp
	case err != nil:
		return nil, nil, explainTimeout(ctx, began, err)
	}

	// If the fleet was restored without this host, tell it to stop acting as a voter. Do so before
	// authenticating, because such a host may not know the operator's key.
	c.fence(ctx, conn, addr)

	// With a key in ssh-agent, each signature may prompt the user. So the overlapping attempts of
	// dialEach take turns to sign, and use parent, which is not limited by dialTimeout.
	sign := func(ctx context.Context) ([]byte, error) { return c.connectProof(ctx, conn) }
	proof, passTurn, err := signInTurn(parent, sign)
	if err != nil {
		_ = conn.Close() // nothing was sent
		return nil, nil, err
	}
	if c.cred.Key.Protection() == identity.BySSHAgent {
		// Restart the timeout, because the wait for ssh-agent is not the voter's delay.
		ctx, cancel = context.WithTimeout(parent, dialTimeout)
		defer cancel()
	}

	welcome, err := c.authenticate(ctx, conn, proof)
	if err != nil {
		passTurn()       // lets the attempt at another address sign
		_ = conn.Close() // report the earlier error instead
		return nil, nil, explainTimeout(ctx, began, err)
	}

	c.recordWelcome(conn.Peer.Node, welcome)
	return conn, welcome.Quorum[:min(len(welcome.Quorum), maxQuorum)], nil
}

// recordWelcome stores what a voter has reported about itself and the operator.
func (c *Client) recordWelcome(voter fleet.NodeID, welcome *Welcome) {
	c.recordTime(voter, welcome.Time)
	c.timeReset.Store(welcome.TimeReset)
	c.recordBinary(voter, welcome.Binary)

	c.mu.Lock()
	defer c.mu.Unlock()
	c.askFrom = welcome.AskFrom
	c.limited = welcome.Limited
}

// authenticate sends the operator's proof and verifies that the host is a voter. Only then does it
// keep the response to Options.Prefetch, which is sent together with the proof.
func (c *Client) authenticate(ctx context.Context, conn *transport.Conn, proof []byte) (*Welcome, error) {
	req, early := c.prefetchRequest(ctx, conn)
	welcome, answer, err := greet(ctx, conn, proof, req)
	if err != nil {
		return nil, err
	}
	if err := c.verifyVoter(ctx, conn, welcome); err != nil {
		return nil, err
	}
	if err := checkFleetLevel(ctx, conn, welcome); err != nil {
		return nil, err
	}

	if answer != nil {
		early.answer = answer
		c.prefetched.Store(early)
	}
	return welcome, nil
}

// prefer moves addr to the front of the address list. It also appends the voters' addresses,
// unless the caller specified addresses, which may be the only routable ones.
func (c *Client) prefer(addr string, node fleet.NodeID, quorum []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.node = node
	c.quorum = quorum

	if len(c.opts.Addresses) == 0 {
		for _, q := range quorum {
			if !slices.Contains(c.addresses, q) && len(c.addresses) < maxAddresses {
				c.addresses = append(c.addresses, q)
			}
		}
	}

	others := slices.DeleteFunc(c.addresses, func(a string) bool { return a == addr })
	c.addresses = append([]string{addr}, others...)
}

// Address returns the address that the client last connected to.
func (c *Client) Address() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.addresses[0]
}

// rotateAddress moves the current address to the end of the list and closes idle connections.
func (c *Client) rotateAddress() {
	c.mu.Lock()
	c.addresses = append(slices.Clone(c.addresses[1:]), c.addresses[0])
	c.mu.Unlock()
	c.link.Load().http.CloseIdleConnections()
}
