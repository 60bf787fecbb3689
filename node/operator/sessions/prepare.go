package sessions

// To open a session, the client asks a voter for the host's address, and then dials the host. To
// overlap the two, it caches the address in a file, and dials that "early" the next time, while it
// is still connecting to the voter. A nil *earlyDial means that there is no cache.

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/transport"
)

// earlyLifetime is how long an early connection stays usable. The host waits 5 s for its hello.
const earlyLifetime = 3 * time.Second

// earlyDial is a connection to the ID and address that a host had in its last session. They are
// only a hint: the connection carries nothing unless the voter returns the same ones.
type earlyDial struct {
	file    string // the cache, with one line: "NODE-ID ADDRESS"
	node    fleet.NodeID
	address string
	conn    chan *transport.Conn // closed if the dial failed, or once the connection is taken or too old
}

// Prepare saves round trips for a client that connects only to call Open for host. Call it before
// client.Open. It adds the host's lookup to opts, and dials the host's last address until ctx
// ends. Addresses are cached below dir, if it exists.
func (o *Options) Prepare(ctx context.Context, cred identity.Credential, opts *client.Options, host, dir string) {
	if o.Qualified {
		host = withoutFleet(host, cred.Name)
	}
	opts.Prefetch = new(nodeLookupRequest(host))
	if dir == "" {
		return
	}

	sum := fleet.Sum(fmt.Appendf(nil, "%s %s", cred.Fleet, host))
	e := &earlyDial{
		file: filepath.Join(dir, ".hosts", fmt.Sprintf("%x", sum[:16])),
		conn: make(chan *transport.Conn),
	}
	if info, err := os.Stat(e.file); err == nil && !info.Mode().IsRegular() { // a FIFO would block
		return
	}
	o.early = e

	cached, _ := os.ReadFile(e.file) // missing before the first session
	if _, err := fmt.Sscan(string(cached), &e.node, &e.address); err != nil {
		close(e.conn)
		return
	}

	go func() {
		defer close(e.conn)
		conn, err := transport.DialSession(ctx, o.Dial, e.address, cred.Fleet, e.node, o.Now)
		if err != nil {
			return // Open dials again, and reports the error
		}
		e.offer(ctx, conn)
	}()
}

// offer hands conn to take, or closes it if take is not called in time.
func (e *earlyDial) offer(ctx context.Context, conn *transport.Conn) {
	select {
	case e.conn <- conn:
		return
	case <-ctx.Done():
	case <-time.After(earlyLifetime):
	}
	_ = conn.Close() // nothing was sent
}

func (e *earlyDial) matches(node *fleet.NodeView) bool {
	return e.node == node.InstanceId && e.address == node.Address
}

// take waits for the early connection to node, and returns nil if there is none.
func (e *earlyDial) take(ctx context.Context, node *fleet.NodeView) (conn *transport.Conn) {
	if e != nil && e.matches(node) {
		select {
		case conn = <-e.conn:
		case <-ctx.Done():
		}
	}
	return conn
}

// remember caches the host for the next session. A failure only costs that session two round trips.
func (e *earlyDial) remember(node *fleet.NodeView) {
	if e != nil && !e.matches(node) {
		_ = os.Mkdir(filepath.Dir(e.file), 0o700)
		_ = os.WriteFile(e.file, fmt.Appendf(nil, "%s %s\n", node.InstanceId, node.Address), 0o600)
	}
}
