package outbound

// An operator chooses the server, but the connection comes from this host. It could thus reach what
// the operator cannot: services on the host itself, or a cloud's link-local metadata service. So a
// Route checks every address that it dials or, with a proxy, the host that it asks the proxy for.

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"syscall"
	"time"

	"fleet/node/lib/lazyregexp"
)

const (
	// MaxResponse is the largest response body that a Route's client reads, in bytes.
	MaxResponse = 1 << 20

	requestTime = 10 * time.Minute // for a whole request, which can be a large upload
	idleTime    = 30 * time.Second
)

// Route describes how to reach a server that an operator configured.
type Route struct {
	CA string // PEM certificates that replace the system's roots, also for an https proxy

	// ClientCert and ClientKey, in PEM, answer a server or https proxy that asks for a certificate.
	ClientCert, ClientKey string

	// Proxy is the URL of an HTTP proxy, or "none". If it is empty, HTTP requests follow the
	// agent's environment and other connections are direct.
	Proxy string

	// Confined forbids this host's own and link-local addresses, for both the server and Proxy.
	// Without it, a link-local address is allowed only as an IP literal.
	Confined bool
}

// HTTPClient returns a client that keeps connections alive and follows no redirects: it
// returns the 3xx response. Its errors are *url.Error values, which quote the URL.
func (r Route) HTTPClient() (*http.Client, error) {
	config, err := r.TLSConfig("")
	if err != nil {
		return nil, err
	}
	proxy, err := r.proxy()
	if err != nil {
		return nil, err
	}

	t := &routed{route: r, proxy: proxy}
	transport := func(dial func(context.Context, string, string) (net.Conn, error)) *http.Transport {
		return &http.Transport{
			Proxy:                  t.proxyFor,
			OnProxyConnectResponse: checkTunnel,
			DialContext:            dial,
			TLSClientConfig:        config.Clone(),
			TLSHandshakeTimeout:    headerTime,
			ResponseHeaderTimeout:  headerTime,
			IdleConnTimeout:        idleTime,
			MaxResponseHeaderBytes: maxHeaderBytes,
			DisableCompression:     true,
		}
	}
	t.checked = transport(r.dialDirect)
	t.unchecked = transport((&net.Dialer{Timeout: headerTime}).DialContext)

	return &http.Client{
		Transport:     t,
		Timeout:       requestTime,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}, nil
}

// TLSConfig returns the settings that verify the server of this name.
func (r Route) TLSConfig(serverName string) (*tls.Config, error) {
	config := &tls.Config{ServerName: serverName, RootCAs: x509.NewCertPool()}
	if r.CA == "" {
		config.RootCAs = currentRoots()
	} else if !config.RootCAs.AppendCertsFromPEM([]byte(r.CA)) {
		return nil, errors.New("the CA contains no PEM certificate")
	}

	if r.ClientCert != "" {
		pair, err := tls.X509KeyPair([]byte(r.ClientCert), []byte(r.ClientKey))
		if err != nil {
			return nil, errors.New("the client key must be the client certificate's private key, in PEM and without a passphrase") // err may quote the key
		}
		// Config.Certificates would be withheld from a server that lists other issuers, even if it
		// accepts this certificate by its fingerprint.
		config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &pair, nil }
	}
	return config, nil
}

// proxy returns the proxy that the route names, or nil.
func (r Route) proxy() (*url.URL, error) {
	text := strings.TrimSpace(r.Proxy)
	if text == "" || text == "none" {
		return nil, nil
	}
	if !strings.Contains(text, "://") {
		text = "http://" + text
	}

	u, err := url.Parse(text)
	if err != nil || !validProxyURL(u) {
		// Omit err, which may quote a password.
		return nil, errors.New("the proxy must look like http://[USER:PASSWORD@]HOST:PORT, with special characters percent-encoded")
	}
	return u, nil
}

func validProxyURL(u *url.URL) bool {
	// An unescaped "/", "?" or "#" in a password ends the host early, before the "@".
	misplacedPassword := strings.Contains(u.Path+u.RawQuery+u.Fragment, "@")
	return isHTTP(u) && u.Hostname() != "" && !misplacedPassword
}

// routed sends the requests of a Route's client.
type routed struct {
	route     Route
	proxy     *url.URL        // from route.Proxy; nil if that is empty or "none"
	checked   *http.Transport // dials only addresses that the route permits
	unchecked *http.Transport // for the proxy in the environment, which the host's administrator chose
}

func (r *routed) proxyFor(request *http.Request) (*url.URL, error) {
	if r.route.Proxy != "" {
		return r.proxy, nil
	}
	proxy, err := proxyFor(request)
	if err != nil {
		return nil, errors.New("the agent's HTTP_PROXY or HTTPS_PROXY is invalid") // err may quote a password
	}
	return proxy, nil
}

// checkedProxyFor is like proxyFor, but also checks the destination of a proxied request, because
// the dialer sees only the proxy's address.
func (r *routed) checkedProxyFor(request *http.Request) (*url.URL, error) {
	proxy, err := r.proxyFor(request)
	if err != nil {
		return nil, err
	}
	if proxy != nil {
		if err := r.route.checkProxied(request.Context(), request.URL.Hostname()); err != nil {
			return nil, err
		}
	}
	return proxy, nil
}

func (r *routed) RoundTrip(request *http.Request) (*http.Response, error) {
	proxy, err := r.checkedProxyFor(request)
	if err != nil {
		if request.Body != nil { // an http.RoundTripper must close it, even on errors
			_ = request.Body.Close()
		}
		return nil, err
	}

	transport := r.checked
	proxyFromEnvironment := proxy != nil && r.proxy == nil
	if proxyFromEnvironment {
		transport = r.unchecked
	}
	response, err := transport.RoundTrip(request)
	if err != nil {
		return nil, err
	}
	response.Body = http.MaxBytesReader(nil, response.Body, MaxResponse)
	return response, nil
}

func (r *routed) CloseIdleConnections() {
	r.checked.CloseIdleConnections()
	r.unchecked.CloseIdleConnections()
}

// checkTunnel reports a refused CONNECT without the proxy's own text, which could echo a password.
func checkTunnel(_ context.Context, proxy *url.URL, _ *http.Request, response *http.Response) error {
	if code := response.StatusCode; code != http.StatusOK {
		return fmt.Errorf("the proxy %s answered %d %s", proxy.Host, code, http.StatusText(code))
	}
	return nil
}

// dialDirect checks each address after name resolution, to prevent DNS rebinding.
func (r Route) dialDirect(ctx context.Context, network, address string) (net.Conn, error) {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	dialer := net.Dialer{Timeout: headerTime, Control: func(_, resolved string, _ syscall.RawConn) error {
		a, err := netip.ParseAddrPort(resolved)
		if err != nil {
			return err
		}
		return r.check(host, a.Addr())
	}}
	return dialer.DialContext(ctx, network, address)
}

// numericHost matches forms such as 127.1 and 0x7f000001, which some proxies take for addresses.
var numericHost = lazyregexp.New(`(?i)(^|\.)(\d+|0x[0-9a-f]*)\.?$`)

// checkProxied checks a host that will be reached through a proxy. A name that does not
// resolve locally is allowed, so only the proxy's access rules apply to it.
func (r Route) checkProxied(ctx context.Context, host string) error {
	if a, err := netip.ParseAddr(host); err == nil {
		return r.check(host, a)
	}
	if numericHost.MatchString(host) {
		return fmt.Errorf("%s is neither a host name nor an IP address in standard form", host)
	}

	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	addresses, _ := lookup(ctx, "ip", host)
	for _, a := range addresses {
		if err := r.check(host, a); err != nil {
			return err
		}
	}
	return nil
}

// AlwaysLocal reports whether a confined Route rejects a host on every machine, whatever DNS answers.
func AlwaysLocal(host string) bool {
	if a, err := netip.ParseAddr(host); err == nil {
		return isLocal(a)
	}
	return strings.EqualFold(host, "localhost")
}

// Tests replace these.
var (
	lookup       = net.DefaultResolver.LookupNetIP
	ownAddresses = net.InterfaceAddrs
)

// check returns an error if the configured host must not resolve to address a.
func (r Route) check(host string, a netip.Addr) error {
	a = unwrapIPv4(a)
	if !r.Confined {
		_, err := netip.ParseAddr(host)
		isLiteral := err == nil
		if !isLiteral && isLinkLocal(a) {
			return fmt.Errorf("%s resolves to the link-local address %s; if you intend that, specify the address", host, a)
		}
		return nil
	}

	own, err := ownAddresses()
	if err != nil {
		return fmt.Errorf("list this host's addresses: %w", err)
	}
	local := isLocal(a)
	for _, o := range own {
		if n, ok := o.(*net.IPNet); ok && n.IP.Equal(a.AsSlice()) {
			local = true
		}
	}
	if local {
		return fmt.Errorf("%s is a link-local address or one of the voter's own, which the owner's roles do not permit", a)
	}
	return nil
}
