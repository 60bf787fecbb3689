package sessionwire

import (
	"context"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/shorten"
	"fleet/node/lib/wire"
	"fleet/node/transport"
)

// The version and the size limit of the frames that open an emergency session.
const (
	EmergencyVersion  = 1
	MaxEmergencyFrame = 8<<10 + identity.MaxSuccession
)

// maxRefusal limits how much of a refusal is shown, in bytes.
const maxRefusal = 1 << 10

// EmergencyRequest is the client's only frame before SSH.
type EmergencyRequest struct {
	Version   int    `msgpack:"v"`
	Account   string `msgpack:"a"`
	Reason    string `msgpack:"r,omitempty"`
	Signature []byte `msgpack:"s"` // over identity.Emergency

	// Root is the certificate of the signing root key, if the root key has been rotated. The host
	// may not know the new key yet.
	Root []byte `msgpack:"c,omitempty"`
}

// EmergencyReply is the host's only frame before SSH.
type EmergencyReply struct {
	Refusal string `msgpack:"e,omitempty"`
	Name    string `msgpack:"n,omitempty"` // as the host reports it; certificates hold only the ID
	HostKey []byte `msgpack:"h,omitempty"`
}

// EnterEmergency requests a session on a connection from transport.DialEmergency.
func EnterEmergency(
	conn *transport.Conn, root identity.PrivateKey, s *identity.Succession, account, reason string,
) (fleet.CommandID, *EmergencyReply, error) {
	bound, err := Binding(conn.ConnectionState())
	if err != nil {
		return "", nil, err
	}
	if err := conn.SetDeadline(time.Now().Add(MatchTimeout)); err != nil {
		return "", nil, err
	}

	grant := identity.Emergency{Binding: [32]byte(bound), Node: conn.Peer.Node, Account: account}
	ctx, cancel := context.WithTimeout(context.Background(), HelloTimeout) // the host waits no longer
	defer cancel()
	signature, err := grant.SignContext(ctx, root)
	if err != nil {
		return "", nil, err
	}

	req := EmergencyRequest{
		Version:   EmergencyVersion,
		Account:   account,
		Reason:    reason,
		Signature: signature,
		Root:      s.CertificateOr(nil),
	}
	if err := wire.WriteFrame(conn, wire.MustMarshal(req)); err != nil {
		return "", nil, err
	}

	var reply EmergencyReply
	if err := wire.ReadMessage(conn, MaxEmergencyFrame, &reply); err != nil {
		return "", nil, fleet.Errorf(fleet.Unavailable, "the host did not answer the emergency request: %w", err)
	}
	if reply.Refusal != "" {
		return "", nil, fleet.Errorf(fleet.Denied, "the host refused emergency access: %s", shorten.Printable(reply.Refusal, maxRefusal))
	}
	return grant.ID(), &reply, conn.SetDeadline(time.Time{})
}
