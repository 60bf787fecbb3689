package client

import (
	"context"
	"net"
	"net/http"
	"time"

	"fleet/node/identity"
)

// A link is a key and the connections that it has authenticated.
type link struct {
	key   identity.PrivateKey
	http  *http.Client
	ready chan net.Conn // holds the connection from Open until the first request
}

func (c *Client) newLink(key identity.PrivateKey) *link {
	l := &link{key: key, ready: make(chan net.Conn, 1)}
	transport := &http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			select {
			case conn := <-l.ready:
				return conn, nil
			default:
				return c.dial(ctx)
			}
		},
		DisableCompression:  true,
		MaxConnsPerHost:     8,
		MaxIdleConnsPerHost: 2,
		IdleConnTimeout:     time.Minute,

		MaxResponseHeaderBytes: 16 << 10,
		// Responses arrive within the operation's timeout; streams start immediately.
		ResponseHeaderTimeout: longestOperation,
	}

	l.http = &http.Client{
		Transport:     transport,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	return l
}

func (l *link) close() {
	select {
	case conn := <-l.ready:
		_ = conn.Close() // nothing was sent
	default:
	}
	l.http.CloseIdleConnections()
}

// currentLink switches to a renewed login, so that a command can outlast the one that started it.
func (c *Client) currentLink() *link {
	old := c.link.Load()
	if c.opts.Renewed == nil {
		return old
	}

	key, ok := c.opts.Renewed()
	if ok && key.Public() != old.key.Public() {
		// Concurrent requests can all see the new key. Only one of them replaces the link.
		if c.link.CompareAndSwap(old, c.newLink(key)) {
			old.close()
		}
	}
	return c.link.Load()
}

// credential returns the client's credential with the key of l.
func (c *Client) credential(l *link) identity.Credential {
	cred := c.cred
	cred.Key = l.key
	return cred
}
