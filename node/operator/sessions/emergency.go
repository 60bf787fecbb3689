package sessions

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/protocol/sessionwire"
	"fleet/node/transport"
)

// OpenEmergency connects directly to a host and authenticates with the root key. If
// node is not empty, the host must have that ID. The peer is the host as its
// certificate describes it; the certificate may have expired.
func OpenEmergency(ctx context.Context, file *identity.RootKeyFile, root identity.PrivateKey, address string,
	node fleet.NodeID, o Options) (_ *Session, _ *identity.Peer, err error) {
	conn, err := transport.DialEmergency(ctx, o.Dial, address, file.Fleet, node)
	switch {
	case errors.Is(err, transport.ErrOtherProtocol):
		return nil, nil, fleet.Errorf(fleet.Unavailable, "the agent at %s is not accepting emergency sessions", address).
			WithHint("if it is starting or stopping, try again; otherwise use the host's console or SSH")
	case fleet.KindOf(err) == fleet.Unavailable:
		return nil, nil, fleet.Errorf(fleet.Unavailable, "%w", err).
			WithHint("emergency access needs a running agent and a direct connection to its port; specify the host as ADDRESS[:PORT]")
	case err != nil:
		return nil, nil, err
	}

	// The handshake takes no context, so closing the connection is how to interrupt it.
	abort := func() { _ = conn.Close() }
	stopAbortOnCancel := context.AfterFunc(ctx, abort)
	defer stopAbortOnCancel()
	defer func() {
		if err != nil {
			abort()
		}
	}()

	s := &Session{User: cmp.Or(o.User, "root"), Conn: conn}
	sessionID, reply, err := sessionwire.EnterEmergency(conn, root, file.Succession, s.User, o.Reason)
	if err != nil {
		return nil, nil, err
	}
	s.HostKey, err = ssh.ParsePublicKey(reply.HostKey)
	if err != nil {
		return nil, nil, fmt.Errorf("invalid SSH host key: %w", err)
	}
	if err := fleet.CheckNodeName(reply.Name); err != nil {
		return nil, nil, err
	}

	s.ID = sessionID
	s.Host = reply.Name
	return s, &conn.Peer, nil
}

// Locate looks a host up in the local agent's node list. Without such an agent or a
// match, host is a DNS name or an address.
func Locate(ctx context.Context, local *client.Local, file *identity.RootKeyFile, host string) (address string, _ fleet.NodeID, _ error) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()

	unqualified := strings.TrimSuffix(host, "."+file.Name) // web1.prod is web1 in the fleet prod
	var nodes []fleet.LocalNode
	for _, n := range nodesKnownLocally(ctx, local, file.Fleet) {
		if n.Name == host || n.Name == unqualified || string(n.InstanceId) == host {
			nodes = append(nodes, n)
		}
	}

	switch len(nodes) {
	case 0:
		return host, "", nil
	case 1:
		return cmp.Or(nodes[0].Address, host), nodes[0].InstanceId, nil
	}
	return "", "", fleet.Errorf(fleet.Conflict, "%d hosts are named %s", len(nodes), host).WithHint("specify a node ID or an address")
}

// nodesKnownLocally returns the hosts of a fleet that this machine's agent knows, including itself.
// It ignores errors, because emergency access must work without that agent.
func nodesKnownLocally(ctx context.Context, local *client.Local, fleetID fleet.ID) []fleet.LocalNode {
	status, err := local.Status(ctx)
	if err != nil || status.FleetId != fleetID {
		return nil
	}
	self := fleet.LocalNode{InstanceId: status.InstanceId, Name: status.Name, Address: status.Address}

	list, err := local.Nodes(ctx)
	if err != nil {
		return []fleet.LocalNode{self}
	}
	others := slices.DeleteFunc(list.Nodes, func(n fleet.LocalNode) bool { return n.InstanceId == self.InstanceId })
	return append(others, self)
}
