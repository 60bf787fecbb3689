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
	if err != nil {
		conn.Close()
		return nil, err
	}

	secure := tls.Client(conn, config)
	if err := secure.HandshakeContext(ctx); err != nil {
		conn.Close()
		return nil, err
	}
	return secure, nil
}

// tunnel connects to an address with HTTP CONNECT.
func (r Route) tunnel(ctx context.Context, proxy *url.URL, address string) (net.Conn, error) {
	conn, err := r.dialProxy(ctx, proxy)
	if err != nil {
		return nil, fmt.Errorf("connect to the proxy: %w", err)
	}
	if err := requestTunnel(ctx, conn, proxy, address); err != nil {
		conn.Close()
		return nil, err
	}
	return conn, nil
}

func (r Route) dialProxy(ctx context.Context, proxy *url.URL) (net.Conn, error) {
	port := cmp.Or(proxy.Port(), defaultPorts[proxy.Scheme])
	conn, err := r.dialDirect(ctx, "tcp", net.JoinHostPort(proxy.Hostname(), port))
	if err != nil {
		return nil, err
	}
	if proxy.Scheme == "https" {
		return r.handshake(ctx, conn, proxy.Hostname())
	}
	return conn, nil
}

// requestTunnel asks the proxy on conn to connect to address. It closes conn if ctx ends first.
func requestTunnel(ctx context.Context, conn net.Conn, proxy *url.URL, address string) error {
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
	response, err := exchangeHeaders(conn, request) //nolint:bodyclose // the body is the tunnel
	if interrupted := !stop(); interrupted {
		return fmt.Errorf("wait for the proxy %s: %w", proxy.Host, context.Cause(ctx))
	}
	if err != nil {
		return fmt.Errorf("the proxy %s sent no valid HTTP response", proxy.Host) // err may quote an echoed password
	}
	return checkTunnel(ctx, proxy, request, response)
}

// exchangeHeaders sends a request and reads the header of the response. An SMTP server speaks
// first, so nothing after the header may be consumed.
func exchangeHeaders(conn net.Conn, request *http.Request) (*http.Response, error) {
	if err := request.Write(conn); err != nil {
		return nil, err
	}
	header := bufio.NewReader(byteReader{bounded.Reader(conn, maxHeaderBytes)})
	return http.ReadResponse(header, request)
}

// byteReader reads one byte at a time, which keeps a bufio.Reader from reading ahead.
type byteReader struct{ io.Reader }

func (r byteReader) Read(p []byte) (int, error) { return r.Reader.Read(p[:min(len(p), 1)]) }
