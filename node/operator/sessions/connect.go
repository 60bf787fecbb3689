package sessions

// This file connects to the host of a session. There are two routes: directly to the host's port, and
// through a voter, which also works if a firewall blocks that port. The direct route gets a head
// start, and the first one to connect is used.

import (
	"context"
	"errors"
	"net"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/hedge"
	"fleet/node/lib/sleep"
	"fleet/node/transport"
	"fleet/node/trust/ops"
)

// directHeadStart is how long to try a direct connection before also trying through the
// quorum. A firewall may drop the packets silently.
const directHeadStart = 200 * time.Millisecond

// The routes to a host, in the order in which they are tried.
const (
	directRoute = iota
	quorumRoute
	routeCount
)

// Connect opens a connection to the host. It dials directly and, after a short delay, also
// through the quorum.
func (o *Options) Connect(ctx context.Context, api *client.Client, node *fleet.NodeView) (*transport.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, sessionDelivery)
	defer cancel()

	dial := func(ctx context.Context, route int) (*transport.Conn, error) {
		if route == directRoute {
			return o.dialDirectly(ctx, api, node)
		}
		return o.dialThroughQuorum(ctx, api, node)
	}
	isOnline := func(ctx context.Context) bool { return hostIsOnline(ctx, api, node.InstanceId) }

	conn, err := dialAnyRoute(ctx, routeCount, dial, isOnline)
	if err != nil {
		return nil, fleet.Errorf(fleet.Unavailable, "cannot connect to %s: %w", node.Name, err).
			WithHint("check its address and connectivity: fleet node show %s", node.Name)
	}
	return conn, nil
}

func (o *Options) dialDirectly(ctx context.Context, api *client.Client, node *fleet.NodeView) (*transport.Conn, error) {
	// Prepare may already have dialed the host.
	if conn := o.early.take(ctx, node); conn != nil {
		return conn, nil
	}
	return transport.DialSession(ctx, o.Dial, node.Address, api.Fleet(), node.InstanceId, o.Now)
}

func (o *Options) dialThroughQuorum(ctx context.Context, api *client.Client, node *fleet.NodeView) (*transport.Conn, error) {
	reach := func(ctx context.Context, _, _ string) (net.Conn, error) { return api.Reach(ctx, node.InstanceId) }
	return transport.DialSession(ctx, reach, node.Address, api.Fleet(), node.InstanceId, o.Now)
}

// hostIsOnline reports whether the voters consider a host online. It is false if they cannot be asked.
func hostIsOnline(ctx context.Context, api *client.Client, id fleet.NodeID) bool {
	var found fleet.DescribeNodesResult
	err := ops.DescribeNodes.Call(ctx, api, fleet.DescribeNodesRequest{Nodes: []string{string(id)}}, &found)
	return err == nil && len(found.Nodes) == 1 && found.Nodes[0].PingStatus == fleet.PingOnline
}

// dialAnyRoute tries all routes until one connects, and retries while the host is online.
// After a firewall closes the host's port, it takes a few seconds for the quorum to notice and
// for the host to connect outbound instead.
func dialAnyRoute[T any](ctx context.Context, routes int, dial func(ctx context.Context, i int) (T, error),
	isOnline func(context.Context) bool) (T, error) {
	try := func(ctx context.Context, i int, _ func()) (T, error) { return dial(ctx, i) }
	for {
		conn, failures := hedge.First(ctx, routes, directHeadStart, try)
		if failures == nil {
			return conn, nil
		}

		err := errors.Join(failures...)
		if err == nil {
			err = context.Cause(ctx) // canceled before any route was tried
		}
		if ctx.Err() != nil || !isOnline(ctx) {
			return conn, err
		}
		if !sleep.For(ctx, time.Second) {
			return conn, err
		}
	}
}
