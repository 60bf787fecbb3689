package localapi

import (
	"context"
	"net"
	"os"

	"fleet/node/fleet"
	"fleet/node/lib/listeners"
	"fleet/node/system/adminpipe"
)

type localConnKey struct{}

// withConn stores the connection in ctx, so that handlers can identify the peer.
func withConn(ctx context.Context, c net.Conn) context.Context {
	return context.WithValue(ctx, localConnKey{}, c)
}

// requireRootOrOwner uses the socket's peer credentials to reject everyone but root and the agent's
// user. The socket's group may read the status, but not the agent's memory.
func requireRootOrOwner(ctx context.Context) error {
	conn, _ := ctx.Value(localConnKey{}).(net.Conn)
	if limited, ok := conn.(*listeners.LimitedConn); ok {
		conn = limited.Conn
	}
	if adminpipe.Carries(conn) {
		return nil // on Windows, only administrators can open the pipe
	}

	unix, ok := conn.(*net.UnixConn)
	if !ok {
		return fleet.Errorf(fleet.Denied, "this operation is only available on the local socket")
	}
	uid, err := peerUID(unix)
	if err != nil {
		return fleet.Errorf(fleet.Denied, "cannot identify the caller: %w", err)
	}
	if uid != 0 && uid != os.Geteuid() {
		return fleet.Errorf(fleet.Denied, "this operation requires root, but the caller has user ID %d", uid).
			WithHint("run it as root: sudo fleet ...")
	}

	if err := checkPeerNamespace(unix); err != nil {
		return fleet.Errorf(fleet.Denied, "this operation requires root on the host itself: %w", err).
			WithHint("run it on the host, not in a container")
	}
	return nil
}
