// Package sessions opens, lists and ends sessions on hosts. To open one, it signs a
// request and connects to the host while the quorum commits it. An emergency session
// uses the root key instead and needs no quorum. Both kinds carry SSH.
package sessions

import (
	"cmp"
	"context"
	"net"
	"strconv"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet/node/api/client"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/clientaddr"
	"fleet/node/lib/wire"
	"fleet/node/operator/platforms"
	"fleet/node/operator/targets"
	"fleet/node/protocol/sessionwire"
	"fleet/node/spec/commandbuild"
	"fleet/node/spec/policy"
	"fleet/node/ssm"
	"fleet/node/transport"
)

// Options describes a session to open. All fields are optional.
type Options struct {
	User   string // account on the host; the default is the personal account or the only one that roles allow, or else root
	Reason string

	// Idle and MaxDuration end the session. The defaults are 1 hour and 24 hours.
	Idle, MaxDuration time.Duration

	// Qualified always removes the suffix .FLEET from the host name. Otherwise a host
	// with the full name takes precedence.
	Qualified bool

	// OneProgram promises that the caller uses the connection only for Session.Client and one
	// NewSession. The host may then skip SSH's handshake and encryption inside TLS.
	OneProgram bool

	// OtherClient says that another SSH client uses the connection, after Session.KeepHostKey. The
	// host then also offers an ECDSA key, for a client whose policy omits Ed25519.
	OtherClient bool

	Dial    transport.DialFunc
	Now     func() time.Time
	Waiting func(host string, limit time.Duration) // called once if the session is slow to start
	Notes   func([]string)                         // called with warnings about the host, before the session starts

	early *earlyDial // set by Prepare
}

// Session is an authenticated connection to a host's SSH server. The caller closes Conn.
type Session struct {
	IsUnix  bool // the host has reported a system other than Windows
	ID      fleet.CommandID
	Host    string
	User    string
	Conn    net.Conn
	HostKey ssh.PublicKey

	// Silent, if set before Client is called, is called with true when the host stops responding
	// and with false when it resumes.
	Silent func(bool)

	framed   bool          // see Options.OneProgram
	ecdsaKey ssh.PublicKey // see Options.OtherClient; nil if the host offers none
}

// Open opens a session on a host, given by its name, its ID or NAME.FLEET.
func Open(ctx context.Context, api *client.Client, host string, o Options) (*Session, error) {
	node, err := findHost(ctx, api, host, o.Qualified)
	if err != nil {
		return nil, err
	}
	if o.Notes != nil {
		o.Notes(platforms.OfAction([]fleet.NodeView{*node}, sessionwire.Action))
	}

	access, err := targets.AccessOf(ctx, api)
	if err != nil {
		return nil, err
	}
	o.User = access.SessionAccount(o.User, node)
	if o.User == "" {
		o.User = access.DefaultSessionAccount(node)
	}
	need := policy.Request{Operation: policy.StartSession, Account: policy.Account(o.User)}
	need.Tunnels = access.Tunnels(need.Account, node)

	s, err := o.open(ctx, api, node, need.Tunnels)
	switch {
	case fleet.KindOf(err) == fleet.Denied:
		// Prefer the error from a local check of the roles. It gives the same reason as the voters,
		// and also lists the accounts that are allowed.
		return nil, cmp.Or(access.Check(need, node), err)
	case err != nil:
		return nil, err
	}

	o.early.remember(node)
	s.IsUnix = node.Platform != "" && node.Platform != document.PlatformWindows
	return s, nil
}

// request builds the command that starts a session, and the matching handshake for the host.
func (o *Options) request(ctx context.Context, api *client.Client, node *fleet.NodeView,
	tunnels []string) (*ssm.SendCommandRequest, *sessionwire.Handshake, error) {
	key, err := identity.GenerateKey()
	if err != nil {
		return nil, nil, err
	}
	user := o.User
	if user == "root" {
		user = "" // a command runs as root by default
	}

	parameters := map[string][]string{"clientKey": {key.Public().Text()}}
	if o.Reason != "" {
		parameters["reason"] = []string{o.Reason}
	}
	if o.Idle > 0 {
		parameters["idleTimeout"] = []string{strconv.Itoa(int(o.Idle / time.Second))}
	}
	if o.MaxDuration > 0 {
		parameters["executionTimeout"] = []string{strconv.Itoa(int(o.MaxDuration / time.Second))}
	}

	req := &ssm.SendCommandRequest{
		DocumentName:   sessionwire.Document,
		InstanceIds:    []string{string(node.InstanceId)},
		InstanceName:   node.Name,
		Parameters:     parameters,
		TimeoutSeconds: int(sessionDelivery / time.Second),
		RunAs:          user,
		Comment:        clientaddr.Comment(ctx),
	}
	if err := commandbuild.BuiltIn(req); err != nil {
		return nil, nil, err
	}

	// The session document does not declare this parameter, so add it only now. req shares the map.
	if len(tunnels) > 0 {
		parameters[policy.TunnelsParameter] = tunnels
	}

	document, err := fleet.ParseDigest(req.DocumentHash)
	if err != nil {
		return nil, nil, err
	}
	return req, &sessionwire.Handshake{
		Key:        key,
		Node:       node.InstanceId,
		Document:   document,
		Parameters: fleet.Sum(wire.MustMarshal(wire.StringMap(parameters))),
		Account:    user,
		Trust:      api.Trust(),
		Framed:     o.OneProgram,
		ECDSA:      o.OtherClient,
	}, nil
}
