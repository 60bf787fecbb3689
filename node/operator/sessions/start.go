package sessions

// A session starts as a command that the voters commit and deliver to the host. Meanwhile, the client
// connects to the host and sends a hello message. The host answers with a welcome once it has the
// command. This file runs those steps, and stops waiting if the host is offline or the command fails.

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/operator"
	"fleet/node/operator/targets"
	"fleet/node/protocol/sessionwire"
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
	s := &Session{ID: id, Host: node.Name, User: user, Conn: conn, framed: welcome.Framed && o.OneProgram}
	s.HostKey, err = ssh.ParsePublicKey(welcome.HostKey)
	if err == nil && len(welcome.ECDSAKey) > 0 {
		s.ecdsaKey, err = ssh.ParsePublicKey(welcome.ECDSAKey)
	}
	if err != nil {
		_ = conn.Close() // already returning an error
		return nil, fmt.Errorf("invalid SSH host key: %w", err)
	}
	return s, nil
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
