// Package sessions opens, lists and ends sessions on hosts. To open one, it signs a
// request and connects to the host while the quorum commits it. An emergency session
// uses the root key instead and needs no quorum. Both kinds carry SSH.
package sessions

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/clientaddr"
	"fleet/node/lib/sleep"
	"fleet/node/lib/wire"
	"fleet/node/operator"
	"fleet/node/operator/platforms"
	"fleet/node/operator/targets"
	"fleet/node/protocol/sessionwire"
	"fleet/node/spec/commandbuild"
	"fleet/node/spec/policy"
	"fleet/node/ssm"
	"fleet/node/transport"
	"fleet/node/trust/ops"
)

const (
	// sessionDelivery is how long the quorum tries to reach the host. It is short because a user
	// is waiting.
	sessionDelivery = 30 * time.Second

	// statusInterval is how long to wait for a session to start before querying its status. It is
	// also the interval for checking that the host is online.
	statusInterval = time.Second
)

// Options describes a session to open. All fields are optional.
type Options struct {
	User   string // account on the host; the default is the personal account if a role gives one, or else root
	Reason string

	// Idle and MaxDuration end the session. The defaults are 1 hour and 24 hours.
	Idle, MaxDuration time.Duration

	// Qualified always removes the suffix .FLEET from the host name. Otherwise a host
	// with the full name takes precedence.
	Qualified bool

	// OneProgram promises that the caller uses the connection only for Session.Client and one
	// NewSession. The host may then skip SSH's handshake and encryption inside TLS.
	OneProgram bool

	Dial    transport.DialFunc
	Now     func() time.Time
	Waiting func(host string, limit time.Duration) // called once if the session is slow to start
	Notes   func([]string)                         // called with warnings about the host, before the session starts

	early *earlyDial // set by Prepare
}

// Session is an authenticated connection to a host's SSH server. The caller closes Conn.
type Session struct {
	ID      fleet.CommandID
	Host    string
	User    string
	Conn    net.Conn
	HostKey ssh.PublicKey

	// Silent, if set before Client is called, is called with true when the host stops responding
	// and with false when it resumes.
	Silent func(bool)

	framed bool // see Options.OneProgram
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
	need := policy.Request{Operation: policy.StartSession, Account: policy.Account(o.User)}
	need.Tunnels = access.Tunnels(need.Account, node)

	s, err := o.open(ctx, api, node, need.Tunnels)
	switch {
	case fleet.KindOf(err) == fleet.Denied:
		// Prefer the error from a local check of the roles. It gives the same reason as the voters,
		// and also lists the accounts that are allowed.
		return nil, cmp.Or(access.Check(need, node), err)
	case err != nil && strings.Contains(err.Error(), policy.TunnelsParameter):
		// An older agent rejects this parameter by name; see Options.request.
		return nil, fleet.Errorf(fleet.Unavailable, "your roles allow only tunnels on %s, and its agent is too old to enforce that", node.Name).
			WithHint("upgrade it: fleet upgrade --help")
	case err != nil:
		return nil, err
	}

	o.early.remember(node)
	return s, nil
}

// findHost resolves the host of Open. For qualified, see Options.
func findHost(ctx context.Context, api *client.Client, host string, qualified bool) (*fleet.NodeView, error) {
	shortName := withoutFleet(host, api.FleetName())
	if qualified || shortName == host {
		return hostNamed(ctx, api, shortName)
	}

	// The suffix may be part of the host's own name, so try the full name first.
	node, err := hostNamed(ctx, api, host)
	if targets.IsMissing(err) {
		return hostNamed(ctx, api, shortName)
	}
	return node, err
}

func nodeLookupRequest(name string) fleet.DescribeNodesRequest {
	return fleet.DescribeNodesRequest{Nodes: []string{name}, Brief: true}
}

// hostNamed finds one host by name or ID, using a stale read.
func hostNamed(ctx context.Context, api *client.Client, name string) (*fleet.NodeView, error) {
	var found fleet.DescribeNodesResult
	if err := ops.DescribeNodes.CallStale(ctx, api, nodeLookupRequest(name), &found); err != nil {
		return nil, err
	}
	return targets.Only(found.Nodes, name)
}

// withoutFleet removes the suffix .FLEET from a host name.
func withoutFleet(host, fleetName string) string {
	suffix := "." + fleetName
	nameLength := len(host) - len(suffix)
	if nameLength > 0 && strings.EqualFold(host[nameLength:], suffix) {
		return host[:nameLength]
	}
	return host
}

// sessionDenied rewrites a denial to name the StartSession permission. The voters' error names
// SendCommand, the operation that carries the request, but that permission would grant much
// more than a session needs.
func sessionDenied(err error, who fleet.OperatorName, user string) error {
	if fleet.KindOf(err) != fleet.Denied || !fleet.MissingPermission.For(policy.SendCommand).In(err) {
		return err
	}
	return fleet.Errorf(fleet.Denied, "operator %s may not StartSession as %s", who, user).
		WithHint("ask for the permission StartSession:%s, or StartSession for all accounts", user)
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

	// The session document does not declare this parameter. An older agent, which cannot restrict a
	// session to tunnels, therefore rejects the command instead of opening a shell. req shares the map.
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
	}, nil
}

// open requests a session on a host and connects to it. The quorum checks that the host's name
// matches its ID. With tunnels, the session can only forward connections to those.
func (o *Options) open(ctx context.Context, api *client.Client, node *fleet.NodeView, tunnels []string) (*Session, error) {
	req, handshake, err := o.request(ctx, api, node, tunnels)
	if err != nil {
		return nil, err
	}

	// watchHost can abort the steps below. On return, cancel runs first and stops it.
	ctx, cancel := context.WithCancelCause(ctx)
	var watching sync.WaitGroup
	defer watching.Wait()
	defer cancel(nil)
	watching.Go(func() { o.watchHost(ctx, api, node, cancel) })

	command, conn, err := o.sendAndConnect(ctx, cancel, api, node, req, handshake)
	if err != nil {
		return nil, err
	}
	id := fleet.CommandID(command.CommandId)
	user := cmp.Or(command.PersonalAccount, o.User, "root")

	welcome, err := awaitWelcome(ctx, api, id, handshake, conn)
	if err != nil {
		_ = conn.Close() // already returning an error
		return nil, err
	}
	hostKey, err := ssh.ParsePublicKey(welcome.HostKey)
	if err != nil {
		_ = conn.Close() // already returning an error
		return nil, fmt.Errorf("invalid SSH host key: %w", err)
	}
	return &Session{ID: id, Host: node.Name, User: user, Conn: conn, HostKey: hostKey, framed: welcome.Framed && o.OneProgram}, nil
}

// sendAndConnect connects to the host while the quorum commits the session's command, so that the
// two delays overlap. If the command fails, it cancels ctx to stop connecting.
func (o *Options) sendAndConnect(ctx context.Context, cancel context.CancelCauseFunc, api *client.Client, node *fleet.NodeView,
	req *ssm.SendCommandRequest, handshake *sessionwire.Handshake) (*ssm.Command, *transport.Conn, error) {
	var (
		dialing sync.WaitGroup
		conn    *transport.Conn
		dialErr error
	)
	dialing.Go(func() {
		conn, dialErr = o.Connect(ctx, api, node)
		if dialErr == nil {
			dialErr = handshake.SendHello(conn)
		}
	})

	var sent ssm.SendCommandResult
	sendErr := ops.SendCommand.Call(ctx, api, *req, &sent)
	if sendErr != nil {
		cancel(sessionDenied(sendErr, api.Operator(), cmp.Or(o.User, "root")))
	}

	dialing.Wait()
	if sendErr == nil && dialErr == nil {
		return &sent.Command, conn, nil
	}

	// If ctx was canceled, above or by watchHost, dialErr only reflects that cancellation.
	failure := cmp.Or(context.Cause(ctx), dialErr)
	if conn != nil {
		_ = conn.Close() // already returning an error
	}
	return nil, nil, failure
}

// watchHost runs while a session is starting. It calls o.Waiting if the start is slow, and
// cancels the attempt if the fleet reports the host as offline.
func (o *Options) watchHost(ctx context.Context, api *client.Client, node *fleet.NodeView, end context.CancelCauseFunc) {
	const slowAfterChecks = 2
	const strict = true // one missed heartbeat counts as offline
	for checks := 1; sleep.For(ctx, statusInterval); checks++ {
		offline, err := targets.Offline(ctx, api, map[fleet.NodeID]string{node.InstanceId: node.Name}, strict)
		if ctx.Err() != nil {
			return
		}

		// LastPing is 0 if this voter has only just started.
		host, isOffline := offline[node.InstanceId]
		if err == nil && isOffline && host.LastPing != 0 {
			end(fleet.Errorf(fleet.Unavailable, "%s is not responding; its last heartbeat was at %s", node.Name, operator.Date(host.LastPing)).
				WithHint("check that the host is up and its agent is running: fleet node show %s", node.Name))
			return
		}

		if checks == slowAfterChecks && o.Waiting != nil {
			o.Waiting(node.Name, sessionDelivery)
		}
	}
}

// awaitWelcome waits for the host's welcome message. If that is delayed, it watches the session's
// command to find out whether it failed.
func awaitWelcome(ctx context.Context, api *client.Client, id fleet.CommandID, handshake *sessionwire.Handshake,
	conn *transport.Conn) (*sessionwire.Welcome, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	var listening sync.WaitGroup
	defer listening.Wait()
	defer cancel(nil)

	// AwaitWelcome takes no context. A deadline in the past interrupts it.
	stop := context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })

	// If the command ends first, no welcome will come, so interrupt the wait with the reason.
	listening.Go(func() {
		if sleep.For(ctx, statusInterval) {
			cancel(awaitFailedStart(ctx, api, id))
		}
	})

	welcome, err := handshake.AwaitWelcome(conn)
	interrupted := !stop()
	if interrupted && context.Cause(ctx) != nil {
		return nil, context.Cause(ctx)
	}
	return welcome, err
}

// awaitFailedStart blocks until a session's command ends, and returns the reason as an error.
func awaitFailedStart(ctx context.Context, api *client.Client, id fleet.CommandID) error {
	return api.Watch(ctx, fleet.WatchCommandRequest{CommandId: id}, func(ev fleet.WatchEvent) error {
		if i := ev.Invocation; i != nil && i.Final {
			return fleet.Errorf(fleet.Unavailable, "the session did not start: %s", cmp.Or(i.Reason, i.StatusDetails))
		}
		return nil
	})
}
