package client

import (
	"bytes"
	"context"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/wire"
	"fleet/node/transport"
	"fleet/node/trust/ops"
)

// This file lets the client distinguish current voters from former ones. A quorum certificate
// does not expire, so only trust.json shows who is a voter now. It is signed by the root
// key, so any host may supply it. The client keeps the newest version, so that a stolen former
// voter cannot present an older one. A client that has seen none relies on its trust floor: the
// oldest trust.json that its credential or options accept.
//
// A trust.json is identified by its epoch, which each restore of the fleet raises, and its version.
// Verification is off if Options.KeepTrust is nil.

// notVoterError means that a host presented a quorum certificate but is not a voter.
type notVoterError struct{ error }

func (e notVoterError) Unwrap() error { return e.error }

// firstRootKey returns the key that the verified chain of a connection descends from.
func firstRootKey(conn *transport.Conn) (fleet.PublicKey, error) {
	chain := conn.ConnectionState().PeerCertificates
	return identity.FirstRootKey(chain[len(chain)-1])
}

// fence tells a voter from before a restore that it has been replaced. Such a host acts as a voter
// until it sees a trust.json of a newer epoch that omits it, so fence sends it the newest one on
// this machine. It uses the join protocol, which needs no credential, because that host may not
// know the operator's key.
func (c *Client) fence(ctx context.Context, to *transport.Conn, addr string) {
	root, err := firstRootKey(to)
	if err != nil {
		return // verifyVoter reports the error
	}
	if c.opts.KeepTrust == nil {
		return
	}

	t := c.adoptLocalTrust(ctx, root)
	restored := t != nil && t.Epoch > 1 // a fleet starts in epoch 1, and each restore raises it
	if !restored || t.IsVoter(to.Peer.Node, to.Peer.Key) {
		return
	}
	if addr == throughAgent {
		return // the host's own address is unknown
	}

	// Even if this fails, verifyVoter keeps requests away from such a voter.
	conn, err := transport.DialJoin(ctx, c.opts.Dial, addr, fleet.Sum(root[:]), c.opts.Now)
	if err != nil {
		return
	}
	defer conn.Close() //nolint:errcheck // nothing more is sent

	hello := wire.MustMarshal(joinHello{Version: 1, Trust: t.Raw()})
	if err := sendFrame(conn, hello, time.Second); err != nil {
		return
	}
	_, _ = wire.ReadFrame(conn, MaxResponse) // only waits until the host has read it
}

// joinHello must match the hello message of package enrollment.
type joinHello struct {
	Version int    `msgpack:"v"`
	Trust   []byte `msgpack:"t"`
}

// hasNewerTrust reports whether the host claims to have a newer trust.json than t.
func (w *Welcome) hasNewerTrust(t *identity.Trust) bool {
	if w.TrustEpoch != t.Epoch {
		return w.TrustEpoch > t.Epoch
	}
	return w.TrustVersion > t.Version
}

// verifyVoter rejects a host that is not a voter in the newest known trust.json, after letting
// it present a newer version.
func (c *Client) verifyVoter(ctx context.Context, conn *transport.Conn, w *Welcome) error {
	if c.opts.KeepTrust == nil {
		return nil
	}
	root, err := firstRootKey(conn)
	if err != nil {
		return err
	}

	newest := c.Trust()
	// The epoch is 0 if the host did not report one.
	predatesRestore := newest != nil && w.TrustEpoch != 0 && w.TrustEpoch < newest.Epoch
	if predatesRestore {
		return notVoterError{fleet.Errorf(fleet.Unavailable,
			"%s claims to be a voter, but is not one in trust.json version %d: the fleet was restored or recovered without it",
			conn.Peer.Node, newest.Version).
			WithHint("no request was sent to it. Use a current voter with --connect IP:PORT")}
	}

	// A newly added voter is missing from older versions of trust.json.
	knownVoter := newest != nil && newest.IsVoter(conn.Peer.Node, conn.Peer.Key)
	if !knownVoter || w.hasNewerTrust(newest) {
		presented, err := fetchTrust(ctx, conn)
		if err != nil {
			return err
		}
		if newest, err = c.adoptPresentedTrust(root, presented); err != nil {
			return err
		}
	}

	if newest == nil {
		return fleet.Errorf(fleet.Unavailable, "%s did not present a trust.json for this fleet", conn.Peer.Node)
	}
	if !newest.IsVoter(conn.Peer.Node, conn.Peer.Key) {
		return notVoterError{fleet.Errorf(fleet.Unavailable,
			"%s claims to be a voter, but is not one in trust.json version %d, which this machine has seen",
			conn.Peer.Node, newest.Version).
			WithHint("no request was sent to it. It is a former voter: if you control the machine, restart fleet there; " +
				"otherwise treat it as stolen. Use another host with --connect IP:PORT")}
	}
	return nil
}

// Trust returns the newest known trust.json, or nil if Options.KeepTrust is not set.
func (c *Client) Trust() *identity.Trust {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.trust
}

// TrustFloor returns the floor for credentials that this client hands out: that of the newest
// known trust.json, or else its own.
func (c *Client) TrustFloor() identity.TrustFloor {
	if t := c.Trust(); t != nil {
		return t.Floor()
	}
	return c.opts.TrustFloor
}

// adoptLocalTrust considers the copies of trust.json on this machine, and returns the newest
// known one. A copy that is missing, damaged or below the floor is ignored.
func (c *Client) adoptLocalTrust(ctx context.Context, root fleet.PublicKey) *identity.Trust {
	for _, raw := range [][]byte{c.opts.SeenTrust, c.opts.Agent.trust(ctx)} {
		t, err := identity.ParseTrust(raw, root)
		if err == nil && c.opts.TrustFloor.Check(t) == nil {
			c.adoptIfNewer(root, t)
		}
	}
	return c.Trust()
}

// adoptPresentedTrust considers the trust.json of a host, and returns the newest known one,
// which may be nil.
func (c *Client) adoptPresentedTrust(root fleet.PublicKey, raw []byte) (*identity.Trust, error) {
	presented, err := identity.ParseTrust(raw, root)
	known := c.Trust()
	if err != nil {
		return known, nil // an invalid file is ignored, so the known one decides whether the host is a voter
	}

	if err := c.opts.TrustFloor.Check(presented); err != nil {
		if known != nil {
			return known, nil // it decides whether the host is a voter
		}
		return nil, notVoterError{fleet.Errorf(fleet.Unavailable, "%v", err).
			WithHint("no request was sent to this host, which is outdated or has been stolen. Use another voter with --connect IP:PORT")}
	}

	adopted := c.adoptIfNewer(root, presented)

	// On first use, there is neither an earlier file nor a floor to check the host's file against.
	firstUse := known == nil && c.opts.TrustFloor.IsZero()
	if adopted && firstUse && c.opts.OnWeakTrust != nil {
		if weakness := presented.Weakness(); weakness != "" {
			c.opts.OnWeakTrust(weakness)
		}
	}
	return c.Trust(), nil
}

// adoptIfNewer keeps and saves t if it replaces the newest known trust.json.
func (c *Client) adoptIfNewer(root fleet.PublicKey, t *identity.Trust) (adopted bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.trust != nil && !t.Replaces(c.trust) {
		return false
	}

	c.trust, c.root = t, root
	if !bytes.Equal(t.Raw(), c.opts.SeenTrust) {
		c.opts.KeepTrust(root, t)
	}
	return true
}

// fetchTrust requests a host's trust.json over an unused connection.
func fetchTrust(ctx context.Context, conn *transport.Conn) ([]byte, error) {
	var answer fleet.GetTrustResult
	err := callWhileDialing(ctx, conn, request{operation: ops.GetTrust.Name, stale: true}, &answer)
	return answer.Trust, err
}
