package awsrun

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/subtle"
	"crypto/tls"
	"encoding/base64"
	"encoding/xml"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode"

	"golang.org/x/net/http/httpproxy"
	"golang.org/x/net/proxy"

	"fleet/node/gateway/awserr"
	"fleet/node/gateway/awsservices"
	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/listeners"
)

const (
	maxGuardConnections = 2048
	guardDialTimeout    = 30 * time.Second
)

// awsDomains hold the API endpoints of all AWS partitions.
var awsDomains = []string{
	"amazonaws.com", "api.aws", "amazonaws.com.cn", "api.amazonwebservices.com.cn", "amazonaws.eu", "api.amazonwebservices.eu",
	"c2s.ic.gov", "api.aws.ic.gov", "sc2s.sgov.gov", "api.aws.scloud", "cloud.adc-e.uk", "api.cloud-aws.adc-e.uk",
	"csp.hci.ic.gov", "api.aws.hci.ic.gov",
}

func isAWSHost(host string) bool {
	host = "." + strings.TrimRight(strings.ToLower(host), ".")
	return slices.ContainsFunc(awsDomains, func(domain string) bool { return strings.HasSuffix(host, "."+domain) })
}

// mayCoverAWS reports whether any client could take an entry of NO_PROXY to include an AWS host.
// Clients differ in how they match entries, so it errs toward true.
func mayCoverAWS(entry string) bool {
	if host, _, err := net.SplitHostPort(entry); err == nil {
		entry = host
	}
	entry = strings.TrimPrefix(strings.ToLower(entry), "*")
	entry = strings.Trim(entry, ".")
	if isAWSHost(entry) || strings.Contains(entry, "*") {
		return true
	}

	// An entry can also be wider than an AWS domain, as "com" is. A lone "*" is empty by now, and
	// matches here too.
	return slices.ContainsFunc(awsDomains, func(domain string) bool { return strings.HasSuffix(domain, entry) })
}

// An awsGuard is the HTTP proxy for the program that "fleet aws" runs. It blocks connections
// to AWS, which a client attempts if it ignores AWS_ENDPOINT_URL. It forwards all others,
// through the user's own proxy if there is one.
type awsGuard struct {
	address  url.URL // with a password, so that other local users cannot use it
	noProxy  string  // the user's NO_PROXY
	upstream func(*url.URL) (*url.URL, error)
	services awsservices.Endpoints // allowed even at AWS
	forward  http.Handler
	log      *log.Logger
	warned   sync.Once
	close    func()
}

// startGuard starts a guard in front of the proxies that env names, if any.
func startGuard(env []string, services awsservices.Endpoints, warnings *log.Logger) (*awsGuard, error) {
	l, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	g := newGuard(env, warnings)
	g.address.Host = l.Addr().String()
	g.services = services

	ctx, cancel := context.WithCancel(context.Background())
	server := &http.Server{
		Handler:           g,
		ErrorLog:          warnings,
		ReadHeaderTimeout: 10 * time.Second,
		BaseContext:       func(net.Listener) context.Context { return ctx },
	}
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(listeners.Limit(l, maxGuardConnections)) }) // if it fails, so do the command's connections
	g.close = func() {
		cancel()
		_ = server.Close() // nothing is left to report
		serving.Wait()
	}
	return g, nil
}

func newGuard(env []string, warnings *log.Logger) *awsGuard {
	isSeparator := func(r rune) bool { return r == ',' || unicode.IsSpace(r) }
	noProxy := strings.FieldsFunc(awsservices.FirstVariable(env, "no_proxy", "NO_PROXY"), isSeparator)
	user := httpproxy.Config{
		HTTPProxy:  awsservices.FirstVariable(env, "http_proxy", "HTTP_PROXY", "all_proxy", "ALL_PROXY"),
		HTTPSProxy: awsservices.FirstVariable(env, "https_proxy", "HTTPS_PROXY", "all_proxy", "ALL_PROXY"),
		NoProxy:    strings.Join(noProxy, ","),
	}

	g := &awsGuard{
		address:  url.URL{Scheme: "http", User: url.UserPassword("fleet", rand.Text())},
		noProxy:  user.NoProxy,
		upstream: user.ProxyFunc(),
		log:      warnings,
	}
	g.forward = &httputil.ReverseProxy{
		// ReverseProxy drops query parameters that it cannot parse. Pass them on unchanged.
		Rewrite: func(r *httputil.ProxyRequest) { r.Out.URL.RawQuery = r.In.URL.RawQuery },
		Transport: &http.Transport{
			Proxy:              func(r *http.Request) (*url.URL, error) { return g.upstream(r.URL) },
			DialContext:        (&net.Dialer{Timeout: guardDialTimeout}).DialContext,
			DisableCompression: true,
			DisableKeepAlives:  true,
		},
		FlushInterval: -1,                         // flush after each write
		ErrorLog:      log.New(io.Discard, "", 0), // the command sees each failure
		ErrorHandler:  reportUnreachable,
	}
	return g
}

// environment returns the variables that send a command's connections through the guard.
func (g *awsGuard) environment() []string {
	// An entry that covers AWS would let a client bypass the guard.
	direct := slices.DeleteFunc(strings.Split(g.noProxy, ","), mayCoverAWS)
	direct = append(direct, "127.0.0.1", "localhost")
	variables := map[string]string{
		"http_proxy":  g.address.String(),
		"https_proxy": g.address.String(),
		"no_proxy":    strings.Join(direct, ","),
	}

	var env []string
	for name, value := range variables {
		env = append(env, name+"="+value, strings.ToUpper(name)+"="+value)
	}
	return env
}

func proxyAuthorization(user *url.Userinfo) string {
	password, _ := user.Password()
	return "Basic " + base64.StdEncoding.EncodeToString([]byte(user.Username()+":"+password))
}

func (g *awsGuard) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	given := r.Header.Get("Proxy-Authorization")
	authorized := subtle.ConstantTimeCompare([]byte(given), []byte(proxyAuthorization(g.address.User))) == 1

	switch {
	case !authorized:
		w.Header().Set("Proxy-Authenticate", `Basic realm="fleet aws"`)
		w.Header().Set("Connection", "close")
		http.Error(w, "the proxy of fleet aws requires the password in HTTPS_PROXY", http.StatusProxyAuthRequired)
	case isAWSHost(r.URL.Hostname()) && !g.services.Covers(r.URL.Hostname()):
		message := fmt.Sprintf("fleet aws blocked a connection to %.100q. If an AWS client made it, upgrade the client, "+
			"or pass it the endpoint in AWS_ENDPOINT_URL", r.URL.Hostname())
		g.warned.Do(func() { g.log.Print(message) })
		http.Error(w, message, http.StatusForbidden)
	case r.Method != http.MethodConnect && accountAtAddress.MatchString(r.URL.Hostname()):
		g.serveS3Control(w, r)
	case r.Method == http.MethodConnect:
		g.tunnel(w, r)
	default:
		g.forward.ServeHTTP(w, r)
	}
}

// An S3 Control client puts the account ID in front of its endpoint's host. accountAtAddress matches
// the result for an IP address, such as 123456789012.127.0.0.1. That name does not resolve, and
// clients would retry for many minutes.
var accountAtAddress = lazyregexp.New(`^\d{12}\.\d+\.\d+\.\d+\.\d+$`)

// serveS3Control passes a request to the endpoint for S3 Control. Without one, it returns the
// error that makes Terraform use S3 for the tags of a bucket.
func (g *awsGuard) serveS3Control(w http.ResponseWriter, r *http.Request) {
	if endpoint := g.services.URL("S3_CONTROL"); endpoint != nil {
		r.URL.Host = endpoint.Host
		g.forward.ServeHTTP(w, r)
		return
	}

	w.Header().Set("Content-Type", "text/xml")
	w.WriteHeader(http.StatusMethodNotAllowed)
	response := awserr.XMLResponse{Code: "MethodNotAllowed", Message: "name an endpoint with: fleet aws --service s3control=URL"}
	_ = xml.NewEncoder(w).Encode(response) // it fails only if the client has left
}

func reportUnreachable(w http.ResponseWriter, _ *http.Request, err error) {
	http.Error(w, "the proxy of fleet aws cannot connect: "+err.Error(), http.StatusBadGateway)
}

// tunnel serves a CONNECT request. It copies data between the command (near) and its target (far).
func (g *awsGuard) tunnel(w http.ResponseWriter, r *http.Request) {
	far, proxyResponds, err := g.dial(r)
	if err != nil {
		reportUnreachable(w, r, err)
		return
	}
	defer far.Close()
	near, buffered, err := http.NewResponseController(w).Hijack()
	if err != nil {
		reportUnreachable(w, r, err)
		return
	}

	// Both connections must be closed before the wait, or the goroutine below could block forever.
	// That is why far is closed here again.
	var copying sync.WaitGroup
	defer copying.Wait()
	defer near.Close()
	defer far.Close()

	// The HTTP server does not close hijacked connections, so end the tunnel when the guard cancels its context.
	stop := context.AfterFunc(r.Context(), func() { _ = far.Close() })
	defer stop()

	// Either side sees a failure to copy as a closed connection.
	if !proxyResponds {
		_, _ = io.WriteString(near, "HTTP/1.1 200 OK\r\n\r\n")
	}
	copying.Go(func() {
		// The server may have read past the end of the CONNECT request.
		readAhead := io.LimitReader(buffered, int64(buffered.Reader.Buffered()))
		_, _ = io.Copy(far, io.MultiReader(readAhead, near))
		closeWriteOrAll(far)
	})
	_, _ = io.Copy(near, far)
}

// closeWriteOrAll signals the end of the data. If possible, conn stays open for the response.
func closeWriteOrAll(conn net.Conn) {
	half, ok := conn.(interface{ CloseWrite() error })
	if !ok || half.CloseWrite() != nil {
		_ = conn.Close()
	}
}

// dial connects to the target of a CONNECT request. proxyResponds is true if the request was
// forwarded to the user's HTTP proxy, whose CONNECT response is then the first data on conn.
func (g *awsGuard) dial(r *http.Request) (conn net.Conn, proxyResponds bool, _ error) {
	ctx, cancel := context.WithTimeout(r.Context(), guardDialTimeout)
	defer cancel()

	via, err := g.upstream(&url.URL{Scheme: "https", Host: r.URL.Host})
	if err != nil {
		return nil, false, err
	}

	switch {
	case via == nil:
		conn, err = new(net.Dialer).DialContext(ctx, "tcp", r.URL.Host)
	case via.Scheme == "http" || via.Scheme == "https":
		conn, err = forwardConnect(ctx, via, r)
		proxyResponds = true
	default:
		conn, err = dialSOCKS(ctx, via, r.URL.Host)
	}
	if err != nil {
		return nil, false, err
	}
	return conn, proxyResponds, nil
}

func dialSOCKS(ctx context.Context, via *url.URL, address string) (net.Conn, error) {
	socks, err := proxy.FromURL(via, proxy.Direct)
	if err != nil {
		return nil, err
	}
	return socks.(proxy.ContextDialer).DialContext(ctx, "tcp", address)
}

// forwardConnect sends a CONNECT request to the user's HTTP proxy. It does not read the response.
func forwardConnect(ctx context.Context, via *url.URL, r *http.Request) (net.Conn, error) {
	var dialer proxy.ContextDialer = new(net.Dialer)
	defaultPort := "80"
	if via.Scheme == "https" {
		dialer = new(tls.Dialer)
		defaultPort = "443"
	}
	address := net.JoinHostPort(via.Hostname(), cmp.Or(via.Port(), defaultPort))
	conn, err := dialer.DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}

	request := &http.Request{
		Method: http.MethodConnect,
		URL:    &url.URL{Opaque: r.URL.Host},
		Host:   r.URL.Host,
		Header: r.Header.Clone(),
	}
	request.Header.Del("Proxy-Authorization") // it has the guard's own password
	if via.User != nil {
		request.Header.Set("Proxy-Authorization", proxyAuthorization(via.User))
	}
	if err := request.Write(conn); err != nil {
		_ = conn.Close() // the write error is the cause
		return nil, err
	}
	return conn, nil
}
