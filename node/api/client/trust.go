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
	"fleet/node/transport"
)

// This file is how an operator's machine tells a voter from a host that was one: a
// certificate of the quorum lasts 400 days, trust.json says who counts now. The
// root key signed it, so it may come from any host; the newest that was seen is
// kept, so that a stolen host that is of the quorum no more cannot show an older.

// noVoter is that a host which shows a quorum certificate does not vote.
type noVoter struct{ error }

func (e noVoter) Unwrap() error { return e.error }

// judge refuses a host that is no voter by the newest trust.json that was seen,
// after it had the chance to show a newer one.
func (c *Client) judge(ctx context.Context, conn *transport.Conn, w *Welcome) error {
	if c.opts.KeepTrust == nil {
		return nil
	}
	chain := conn.ConnectionState().PeerCertificates
	root, err := identity.VerifyRoot(chain[len(chain)-1].Raw, c.cred.Fleet)
	if err != nil {
		return err
	}
	newest := c.newestTrust(root, c.opts.SeenTrust)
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
	if err != nil || c.trust != nil && !t.NewerThan(c.trust.Epoch, c.trust.Version) {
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
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://fleet"+PathPrefix+"GetTrust", bytes.NewReader([]byte("{}")))
	if err != nil {
		return nil, fmt.Errorf("make request: %w", err)
	}
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set(ConsistencyHeader, ConsistencyStale)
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
