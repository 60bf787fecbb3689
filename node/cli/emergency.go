package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"
	"golang.org/x/crypto/ssh"

	"fleet/node/feature/doorway"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/transport"
)

// shellFlags returns the flags that shell and exec share.
func shellFlags() []cli.Flag {
	return flags(sessionFlags(), []cli.Flag{
		&cli.StringFlag{Name: "root-key", Action: checkEmergencyFlags,
			Usage: "emergency access without a quorum, using the root key in `FILE`; HOST is a name or ADDRESS[:PORT]"},
		&cli.StringFlag{Name: "host-id", Action: checkEmergencyFlags, Usage: "with --root-key, connect only if the host has this node `ID`"},
	}, clientFlags())
}

func checkEmergencyFlags(c *cli.Context, _ string) error {
	_, err := fleet.ParseNodeID(c.String("host-id"))
	switch {
	case c.String("root-key") == "":
		return usagef("emergency access requires --root-key FILE")
	case c.IsSet("host-id") && err != nil:
		return usagef("--host-id: %s", err)
	case c.IsSet("connect"):
		return usagef("--connect cannot be used with --root-key").WithHint("specify the host's address as HOST")
	case len(c.String("reason")) > fleet.MaxSessionReason:
		return usagef("--reason is longer than %d bytes", fleet.MaxSessionReason)
	}
	return nil
}

// openVisit opens the session for shell and exec.
func (e *env) openVisit(c *cli.Context, host, user string) (*visit, error) {
	if c.IsSet("root-key") {
		return e.openEmergency(c, host, firstOf(user, "root"))
	}
	api, err := e.connect(c)
	if err != nil {
		return nil, err
	}
	defer api.Close()
	return e.open(c, api, host, user)
}

// openEmergency connects directly to a host and authenticates with the root key.
func (e *env) openEmergency(c *cli.Context, host, user string) (_ *visit, err error) {
	file, root, err := e.openRootKey(c)
	if err != nil {
		return nil, err
	}
	conn, err := e.dialEmergency(c, file, host)
	if err != nil {
		return nil, err
	}
	abort := func() { _ = conn.Close() }
	defer context.AfterFunc(c.Context, abort)()
	defer func() {
		if err != nil {
			abort()
		}
	}()
	id, reply, err := doorway.EnterEmergency(conn, root, user, c.String("reason"))
	if err != nil {
		return nil, err
	}
	hostKey, err := ssh.ParsePublicKey(reply.HostKey)
	if err != nil {
		return nil, fmt.Errorf("invalid SSH host key: %w", err)
	}
	if err := fleet.CheckNodeName(reply.Name); err != nil {
		return nil, err
	}
	fmt.Fprintf(e.err, "emergency session %s on %s (%s)\n", id, conn.Peer.Node, reply.Name)
	if e.now().After(conn.Peer.NotAfter) {
		fmt.Fprintf(e.err, "warning: the host's certificate expired on %s\n", conn.Peer.NotAfter.UTC().Format(time.DateOnly))
	}
	return &visit{id: id, host: fleet.NodeView{InstanceId: conn.Peer.Node, Name: reply.Name}, account: user, conn: conn, hostKey: hostKey, fleet: file.Name}, nil
}

func (e *env) dialEmergency(c *cli.Context, file *identity.RootKeyFile, host string) (*transport.Conn, error) {
	address, node, err := e.locate(c, file, host)
	if err != nil {
		return nil, err
	}
	if c.IsSet("host-id") {
		node = fleet.NodeID(c.String("host-id"))
	}
	addresses, err := checkAddresses("host", []string{address})
	if err != nil {
		return nil, err
	}
	conn, err := transport.DialEmergency(c.Context, e.dial, addresses[0], file.Fleet, node)
	switch {
	case errors.Is(err, transport.ErrOtherProtocol):
		return nil, fleet.Errorf(fleet.Unavailable, "the agent at %s does not support emergency access", addresses[0]).
			WithHint("if it is starting or stopping, try again; otherwise use the host's console or SSH, and upgrade fleet there")
	case fleet.KindOf(err) == fleet.Unavailable:
		return nil, fleet.Errorf(fleet.Unavailable, "%w", err).
			WithHint("emergency access needs a running agent and a direct connection to its port; specify the host as ADDRESS[:PORT]")
	}
	return conn, err
}

// locate looks a host up in the local agent's node list. Without such an agent or a
// match, host is a DNS name or an address.
func (e *env) locate(c *cli.Context, file *identity.RootKeyFile, host string) (address string, _ fleet.NodeID, _ error) {
	ctx, cancel := context.WithTimeout(c.Context, 2*time.Second)
	defer cancel()
	local := e.local(c)
	var nodes []fleet.LocalNode
	if status, err := local.Status(ctx); err == nil && status.FleetId == file.Fleet {
		if list, err := local.Nodes(ctx); err == nil {
			nodes = slices.DeleteFunc(list.Nodes, func(n fleet.LocalNode) bool { return n.InstanceId == status.InstanceId })
		}
		nodes = append(nodes, fleet.LocalNode{InstanceId: status.InstanceId, Name: status.Name, Address: status.Address})
	}
	nodes = slices.DeleteFunc(nodes, func(n fleet.LocalNode) bool {
		return n.Name != host && n.Name != strings.TrimSuffix(host, "."+file.Name) && string(n.InstanceId) != host
	})
	switch len(nodes) {
	case 0:
		return host, "", nil
	case 1:
		return firstOf(nodes[0].Address, host), nodes[0].InstanceId, nil
	}
	return "", "", fleet.Errorf(fleet.Conflict, "%d hosts are named %s", len(nodes), host).WithHint("specify a node ID or an address")
}
