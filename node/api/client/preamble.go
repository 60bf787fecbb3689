package client

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/bounded"
	"fleet/node/lib/wire"
	"fleet/node/transport"
)

const (
	// ProofValid is the lifetime of the client's proofs. It is half the maximum that the fleet
	// accepts, which tolerates that much clock skew in either direction.
	ProofValid = identity.ProofLifetime / 2

	// MaxPreamble bounds each frame of the preamble.
	MaxPreamble = 4 << 10

	exporterLabel = "EXPORTER-fleet-api"
)

// Welcome is the only frame that the server sends before HTTP starts. It answers the client's
// only frame: a proof for identity.OperationConnect over the connection's Binding.
type Welcome struct {
	OK      bool       `msgpack:"ok"`
	Time    int64      `msgpack:"t"` // fleet time on the host
	Kind    fleet.Kind `msgpack:"k,omitempty"`
	Message string     `msgpack:"m,omitempty"`
	Hint    string     `msgpack:"h,omitempty"`

	// Quorum lists up to 5 voter addresses for failover. It is set only if OK is true.
	Quorum []string `msgpack:"q,omitempty"`

	// AskFrom is the number of target hosts at which the client prompts for confirmation; 0 leaves
	// it to the client.
	AskFrom int `msgpack:"af,omitempty"`

	// TrustEpoch and TrustVersion identify the host's trust.json.
	TrustEpoch   uint32 `msgpack:"te,omitempty"`
	TrustVersion uint32 `msgpack:"tv,omitempty"`

	// Limited is set if the operator's permissions come only from roles.
	Limited bool `msgpack:"l,omitempty"`

	// Binary is what the host runs, and serves to join scripts.
	Binary *Binary `msgpack:"b,omitempty"`

	// TimeReset is the epoch of the last reset of fleet time, or 0; see identity.NonceAfterReset.
	TimeReset uint32 `msgpack:"tr,omitempty"`

	// Level is the fleet's feature level in the host's own copy of the state. Release 0.6.0 omits it.
	Level uint32 `msgpack:"fl,omitempty"`

	// Overstates is set if TrustVersion is one too high. Clients up to 0.6.0 then ask for trust.json, which
	// is the only request in every session that states their feature level. Delete it with support for 0.6.0.
	Overstates bool `msgpack:"o,omitempty"`
}

// Binding returns the channel binding of a TLS connection. Both ends compute it and no third
// party can choose it, so a proof cannot be replayed on another connection.
func Binding(state tls.ConnectionState) (fleet.Digest, error) {
	material, err := state.ExportKeyingMaterial(exporterLabel, nil, 32)
	if err != nil {
		return fleet.Digest{}, fmt.Errorf("bind to the connection: %w", err)
	}
	return fleet.Sum(material), nil
}

// connectProof signs a connection's Binding.
func (c *Client) connectProof(ctx context.Context, conn *transport.Conn) ([]byte, error) {
	binding, err := Binding(conn.ConnectionState())
	if err != nil {
		return nil, err
	}
	ctx = context.WithValue(ctx, requestIDKey{}, nil) // a request's ID does not apply to its connection
	return c.newProof(ctx, c.credential(c.link.Load()), identity.OperationConnect, binding, c.opts.Now())
}

// greet authenticates the operator and reads the host's Welcome. It returns a rejection as an error.
// If req is not nil, it follows the proof at once, and answer is its response if it succeeds.
func greet(ctx context.Context, conn *transport.Conn, proof []byte, req *http.Request) (_ *Welcome, answer []byte, _ error) {
	if deadline, ok := ctx.Deadline(); ok {
		if err := conn.SetDeadline(deadline); err != nil {
			return nil, nil, fmt.Errorf("set deadline: %w", err)
		}
	}
	stop := interruptWhenDone(ctx, conn)
	defer stop()

	if err := sendProof(conn, proof, req); err != nil {
		return nil, nil, fmt.Errorf("authenticate: %w", err)
	}
	var w Welcome
	if err := wire.ReadMessage(conn, MaxPreamble, &w); err != nil {
		return nil, nil, fmt.Errorf("authenticate: %w", err)
	}
	if !w.OK {
		e := fleet.Errorf(w.Kind, "%s", w.Message)
		if w.Hint != "" {
			e = e.WithHint("%s", w.Hint)
		}
		return nil, nil, e
	}

	if w.Overstates {
		w.TrustVersion--
	}

	if req != nil {
		status, body, err := readResponse(conn, req)
		if err != nil {
			return nil, nil, err
		}
		if status == http.StatusOK {
			answer = body
		}
	}

	if !stop() {
		return nil, nil, ctx.Err()
	}
	return &w, answer, conn.SetDeadline(time.Time{})
}

// sendProof writes the proof and an optional request in one TLS record. If a host that rejects the
// proof left data unread, its reset could overtake the rejection.
func sendProof(conn *transport.Conn, proof []byte, req *http.Request) error {
	out := bufio.NewWriter(conn)
	if err := wire.WriteFrame(out, proof); err != nil {
		return err
	}
	if req != nil {
		if err := req.Write(out); err != nil {
			return err
		}
	}
	return out.Flush()
}

// sendFrame writes one frame. The timeout also covers the reads that follow.
func sendFrame(conn net.Conn, frame []byte, timeout time.Duration) error {
	if err := conn.SetDeadline(time.Now().Add(timeout)); err != nil {
		return err
	}
	return wire.WriteFrame(conn, frame)
}

// interruptWhenDone makes blocked I/O on conn fail once ctx is done, by setting a deadline in the
// past. If stop returns false, that has already begun, and conn is no longer usable.
func interruptWhenDone(ctx context.Context, conn net.Conn) (stop func() bool) {
	return context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })
}

// readResponse reads the response to a request that was written directly to a connection, which
// remains usable.
func readResponse(conn *transport.Conn, req *http.Request) (status int, body []byte, _ error) {
	r := bufio.NewReader(bounded.Reader(conn, MaxResponse))
	res, err := http.ReadResponse(r, req)
	if err != nil {
		return 0, nil, err
	}
	body, err = io.ReadAll(res.Body)
	err = errors.Join(err, res.Body.Close())

	// Bytes left in r would be lost to the connection's next reader.
	reusable := !res.Close && r.Buffered() == 0
	if err == nil && !reusable {
		err = fleet.Errorf(fleet.Unavailable, "the host closed the connection after its response")
	}
	return res.StatusCode, body, err
}

// newProof signs an operation on a body with the operator's key and a new nonce.
func (c *Client) newProof(ctx context.Context, cred identity.Credential, operation string, body fleet.Digest, now time.Time) ([]byte, error) {
	return identity.SignProofContext(ctx, cred.Key, identity.Proof{
		Fleet:     cred.Fleet,
		Operator:  cred.Operator,
		Key:       cred.Key.Public().ID(),
		Operation: operation,
		Body:      body,
		Nonce:     identity.NonceAfterReset(nonceFor(ctx, operation), c.timeReset.Load()),
		NotAfter:  now.Add(ProofValid).UnixNano(),
	})
}

// unwrapURL strips the method and URL that net/http adds to an error, because the URL is only
// a placeholder.
func unwrapURL(err error) error {
	if u, ok := errors.AsType[*url.Error](err); ok {
		return u.Err
	}
	return err
}
