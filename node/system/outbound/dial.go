package outbound

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"

	"fleet/node/lib/bounded"
)

// Dial connects to HOST:PORT. The network is "tcp", "tls" or "udp". The context bounds only
// the time to connect.
func (r Route) Dial(ctx context.Context, network, address string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, headerTime)
	defer cancel()
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}

	if network == "tls" {
		conn, err := r.Dial(ctx, "tcp", address)
		if err != nil {
			return nil, err
		}
		return r.handshake(ctx, conn, host)
	}

	proxy, err := r.proxy()
	switch {
	case err != nil:
		return nil, err
	case proxy == nil:
		return r.dialDirect(ctx, network, address)
	case network != "tcp":
		return nil, errors.New("an HTTP proxy cannot carry UDP")
	}
	if err := r.checkProxied(ctx, host); err != nil {
		return nil, err
	}
	return r.tunnel(ctx, proxy, address)
}

// handshake starts TLS. It closes conn if that fails.
func (r Route) handshake(ctx context.Context, conn net.Conn, serverName string) (net.Conn, error) {
	config, err := r.TLSConfig(serverName)
	if err == nil {
		secure := tls.Client(conn, config)
		if err = secure.HandshakeContext(ctx); err == nil {
			return secure, nil
		}
	}
	conn.Close()
	return nil, err
}

// tunnel connects to an address with HTTP CONNECT.
func (r Route) tunnel(ctx context.Context, proxy *url.URL, address string) (net.Conn, error) {
	port := cmp.Or(proxy.Port(), defaultPorts[proxy.Scheme])
	conn, err := r.dialDirect(ctx, "tcp", net.JoinHostPort(proxy.Hostname(), port))
	if err == nil && proxy.Scheme == "https" {
		conn, err = r.handshake(ctx, conn, proxy.Hostname())
	}
	if err != nil {
		return nil, fmt.Errorf("connect to the proxy: %w", err)
	}

	request := &http.Request{
		Method: http.MethodConnect,
		URL:    &url.URL{Opaque: address},
		Host:   address,
		Header: http.Header{"User-Agent": {"fleet"}},
	}
	if proxy.User != nil {
		password, _ := proxy.User.Password()
		credentials := proxy.User.Username() + ":" + password
		request.Header.Set("Proxy-Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte(credentials)))
	}

	stop := context.AfterFunc(ctx, func() { conn.Close() })
	var response *http.Response
	if err = request.Write(conn); err == nil {
		// An SMTP server speaks first, so nothing after the header may be consumed.
		header := bufio.NewReader(byteReader{bounded.Reader(conn, maxHeaderBytes)})
		response, err = http.ReadResponse(header, request) //nolint:bodyclose // the body is the tunnel
	}
	switch {
	case !stop():
		err = fmt.Errorf("wait for the proxy %s: %w", proxy.Host, context.Cause(ctx))
	case err != nil:
		err = fmt.Errorf("the proxy %s sent no valid HTTP response", proxy.Host) // err may quote an echoed password
	default:
		err = checkTunnel(ctx, proxy, request, response)
	}
	if err != nil {
		conn.Close()
		return nil, err
	}
	return conn, nil
}

// byteReader reads one byte at a time, which keeps a bufio.Reader from reading ahead.
type byteReader struct{ io.Reader }

func (r byteReader) Read(p []byte) (int, error) { return r.Reader.Read(p[:min(len(p), 1)]) }
