package transport

import (
	"context"
	"errors"
	"net"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
)

// A host without a quorum identity does not serve operators. If Config.Splice is set, it
// proxies them instead: a client that requests the protocol fleet-api and the server name
// "quorum" is spliced to a quorum member, which terminates TLS. This host parses only the
// ClientHello (with crypto/tls, as for every client), and sends no certificate, response or
// alert of its own.

// errPassOn aborts the local handshake of a client that will be proxied.
var errPassOn = errors.New("connection proxied to a quorum member")

// maxHello limits the bytes buffered before the client's protocol is known. crypto/tls rejects
// a ClientHello larger than 64 KiB.
const maxHello = 80 << 10

// helloConn buffers a client's first bytes until the handshake decides whether to proxy it, so
// that they can be replayed.
type helloConn struct {
	net.Conn
	batch batch

	// Only the handshake's goroutine uses these.
	kept   []byte
	chosen bool  // buffering has stopped
	mute   bool  // discard writes, to suppress the TLS alert
	turns  turns // of which the handshake holds one, except in Read and Write; nil afterwards
}

func (c *helloConn) Read(b []byte) (int, error) {
	c.turns.release()
	n, err := c.Conn.Read(b)
	c.turns.take()

	if !c.chosen {
		if len(c.kept)+n > maxHello {
			return 0, errPassOn // too long to be a ClientHello
		}
		c.kept = append(c.kept, b[:n]...)
	}
	return n, err
}

func (c *helloConn) Write(b []byte) (int, error) {
	if c.mute {
		return len(b), nil
	}

	c.turns.release()
	defer c.turns.take()
	return c.batch.write(c.Conn, b)
}

// stopBuffering stops buffering once the handshake decides to serve the client locally.
func (c *helloConn) stopBuffering() {
	c.chosen = true
	c.kept = nil
}

// shouldProxy reports whether a client wants a voter and this host, not being one, should proxy it.
func (t *Transport) shouldProxy(p Proto, name string) bool {
	votes := t.certificate(fleet.RoleQuorum) != nil && (t.cfg.Votes == nil || t.cfg.Votes())
	return p == API && name == nameQuorum && t.cfg.Splice != nil && !votes
}

// proxy splices a client to a quorum member until either side closes, the connection goes idle
// or ctx is done. If none is reachable, it closes the connection without a response.
func (t *Transport) proxy(ctx context.Context, hello *helloConn, slot *slot) {
	defer slot.leave()
	defer hello.Close() //nolint:errcheck // nothing to flush
	refused := func(err error) {
		t.refused.Add(1)
		t.refuse.Connection(t.cfg.Now(), hello.RemoteAddr(), API, err)
	}

	if !t.proxied.Acquire(slot.source) {
		refused(errOverLimit)
		return
	}
	defer t.proxied.Release(slot.source)
	if !slot.assignToPeer(API, identity.Peer{}) {
		refused(errOverLimit)
		return
	}

	dialling, cancel := context.WithTimeout(ctx, t.cfg.Limits.Handshake)
	quorum, err := t.cfg.Splice(dialling)
	cancel()
	if err != nil {
		refused(err)
		return
	}
	defer quorum.Close() //nolint:errcheck // nothing to flush

	// Replay the ClientHello that this host consumed, so that the voter sees the whole handshake.
	if err := quorum.SetWriteDeadline(time.Now().Add(t.cfg.Limits.Handshake)); err != nil {
		return // the connection is already closed
	}
	if _, err := quorum.Write(hello.kept); err != nil {
		return
	}
	if err := quorum.SetWriteDeadline(time.Time{}); err != nil {
		return
	}

	t.accepted.Add(1)
	Splice(ctx, hello.Conn, quorum, SpliceIdle)
}

// Limits on concurrently proxied operators, who are unauthenticated here and use two
// connections each. The per-address limit keeps one client from locking out the rest.
const (
	maxProxied          = 32
	maxProxiedPerSource = maxProxied / 2
)

// SpliceIdle is the idle timeout of a splice. It exceeds the voters' idle timeout for
// operators, so that the voter closes first.
const SpliceIdle = 3 * time.Minute

// Splice copies bytes in both directions until either side closes, the idle timeout passes or
// ctx is done, and then closes both. Half-close is not needed, because TLS has its own close
// notification.
func Splice(ctx context.Context, a, b net.Conn, idle time.Duration) {
	end := sync.OnceFunc(func() {
		// Ignore errors: one side is usually closed already.
		_ = a.Close()
		_ = b.Close()
	})
	defer end()
	stop := context.AfterFunc(ctx, end)
	defer stop()
	quiet := time.AfterFunc(idle, end)
	defer quiet.Stop()

	var wg sync.WaitGroup
	pass := func(to, from net.Conn) {
		defer end()
		buf := make([]byte, 32<<10)
		for {
			n, err := from.Read(buf)
			if n > 0 {
				quiet.Reset(idle)
				if _, err := to.Write(buf[:n]); err != nil {
					return
				}
			}
			if err != nil {
				return
			}
		}
	}
	wg.Go(func() { pass(a, b) })
	wg.Go(func() { pass(b, a) })
	wg.Wait()
}
