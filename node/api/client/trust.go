package client

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/bounded"
	"fleet/node/lib/wire"
	"fleet/node/transport"
	"fleet/node/trust/ops"
	"fleet/raftfsm/entry"
)

// This file is how an operator's machine tells a voter from a host that was one: a
// certificate of the quorum lasts 400 days, trust.json says who counts now. The
// root key signed it, so it may come from any host; the newest that was seen is
// kept, so that a stolen host that is of the quorum no more cannot show an older.

// noVoter is that a host which shows a quorum certificate does not vote.
type noVoter struct{ error }

func (e noVoter) Unwrap() error { return e.error }

// firstRootKey returns the key that the verified chain of a connection descends from.
func firstRootKey(conn *transport.Conn) (fleet.PublicKey, error) {
	chain := conn.ConnectionState().PeerCertificates
	return identity.FirstRootKey(chain[len(chain)-1])
}

// fence loads the newest trust.json that this machine knows, and hands it to a host that may be
// a voter from before a restore. That needs no credential, which such a voter may not know.
func (c *Client) fence(ctx context.Context, to *transport.Conn, addr string) {
	root, err := firstRootKey(to)
	if err != nil || c.opts.KeepTrust == nil {
		return // judge reports the error
	}
	c.newestTrust(root, c.opts.SeenTrust)
	t := c.newestTrust(root, c.opts.Agent.trust(ctx))
	if t == nil || t.Epoch <= 1 || t.IsVoter(to.Peer.Node, to.Peer.Key) || addr == throughAgent {
		return
	}
	// Whether or not this succeeds, judge keeps requests away from such a voter.
	if conn, err := transport.DialJoin(ctx, c.opts.Dial, addr, fleet.Sum(root[:]), c.opts.Now); err == nil {
		hello := struct { // as package enrol reads it
			Version int    `msgpack:"v"`
			Trust   []byte `msgpack:"t"`
		}{1, t.Raw()}
		if conn.SetDeadline(time.Now().Add(time.Second)) == nil && wire.WriteFrame(conn, wire.MustMarshal(hello)) == nil {
			_, _ = wire.ReadFrame(conn, maxAnswer) // only waits until the host has read it
		}
		_ = conn.Close() // nothing more is sent
	}
}

// judge refuses a host that is no voter by the newest trust.json that was seen,
// after it had the chance to show a newer one.
func (c *Client) judge(ctx context.Context, conn *transport.Conn, w *Welcome) error {
	if c.opts.KeepTrust == nil {
		return nil
	}
	root, err := firstRootKey(conn)
	if err != nil {
		return err
	}
	newest := c.Trust()
	if newest != nil && w.TrustEpoch != 0 && w.TrustEpoch < newest.Epoch {
		return noVoter{fleet.Errorf(fleet.Unavailable, "%s claims to be a voter, but is not one in trust.json version %d: the fleet was restored or recovered without it",
			conn.Peer.Node, newest.Version).
			WithHint("no request was sent to it. Use a current voter with --connect IP:PORT")}
	}
	// A new voter is in none that was seen before it became one.
	if newest == nil || w.TrustEpoch > newest.Epoch || w.TrustEpoch == newest.Epoch && w.TrustVersion > newest.Version ||
		!newest.IsVoter(conn.Peer.Node, conn.Peer.Key) {
		shown, err := askTrust(ctx, conn)
		if err != nil {
			return err
		}
		newest = c.newestTrust(root, shown)
	}
	if newest == nil {
		return fleet.Errorf(fleet.Unavailable, "%s did not present a trust.json for this fleet", conn.Peer.Node)
	}
	if !newest.IsVoter(conn.Peer.Node, conn.Peer.Key) {
		return noVoter{fleet.Errorf(fleet.Unavailable, "%s claims to be a voter, but is not one in trust.json version %d, which this machine has seen",
			conn.Peer.Node, newest.Version).
			WithHint("no request was sent to it. It is a former voter: if you control the machine, restart fleet there; otherwise treat it as stolen. " +
				"Use another host with --connect IP:PORT")}
	}
	return nil
}

// Trust is the newest trust.json that was seen; nil without Options.KeepTrust.
func (c *Client) Trust() *identity.Trust {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.trust
}

// newestTrust is the newest trust.json that was seen, shown included. What the root
// key did not sign counts as none.
func (c *Client) newestTrust(root fleet.PublicKey, shown []byte) *identity.Trust {
	t, err := identity.ParseTrust(shown, root)
	c.mu.Lock()
	defer c.mu.Unlock()
	if err != nil || c.trust != nil && !t.Replaces(c.trust) {
		return c.trust
	}
	c.trust, c.root = t, root
	if !bytes.Equal(shown, c.opts.SeenTrust) {
		c.opts.KeepTrust(root, t)
	}
	return t
}

// askTrust asks a host for its trust.json, over a connection on which nothing was
// asked yet and which can be used afterwards.
func askTrust(ctx context.Context, conn *transport.Conn) ([]byte, error) {
	if deadline, ok := ctx.Deadline(); ok {
		if err := conn.SetDeadline(deadline); err != nil {
			return nil, fmt.Errorf("set deadline: %w", err)
		}
	}
	stop := context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) }) // ends what waits, which reports it
	defer stop()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://fleet"+PathPrefix+ops.GetTrust.Name, bytes.NewReader([]byte("{}")))
	if err != nil {
		return nil, fmt.Errorf("make request: %w", err)
	}
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set(ConsistencyHeader, ConsistencyStale)
	req.Header.Set(LevelHeader, fmt.Sprint(entry.MaxLevel))
	if err := req.Write(conn); err != nil {
		return nil, fmt.Errorf("ask for trust.json: %w", err)
	}
	r := bufio.NewReader(bounded.Reader(conn, maxAnswer))
	res, err := http.ReadResponse(r, req)
	if err != nil {
		return nil, fmt.Errorf("ask for trust.json: %w", err)
	}
	b, err := io.ReadAll(res.Body)
	if err = errors.Join(err, res.Body.Close()); err != nil {
		return nil, fmt.Errorf("ask for trust.json: %w", err)
	}
	if res.Close || r.Buffered() > 0 {
		return nil, fleet.Errorf(fleet.Unavailable, "the host closed the connection after sending trust.json")
	}
	if !stop() {
		return nil, ctx.Err() // the deadline is being set
	}
	if err := conn.SetDeadline(time.Time{}); err != nil {
		return nil, fmt.Errorf("set deadline: %w", err)
	}
	if res.StatusCode != http.StatusOK {
		return nil, ParseError(res.StatusCode, b)
	}
	var answer fleet.GetTrustResult
	if err := json.Unmarshal(b, &answer); err != nil {
		return nil, fmt.Errorf("trust.json of the host: %w", err)
	}
	return answer.Trust, nil
}
