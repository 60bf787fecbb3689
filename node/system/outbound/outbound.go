// Package outbound connects to servers outside the fleet: it downloads the files that
// documents name, and reaches servers that operators configure.
//
// A host can reach addresses that a document's author cannot: its own loopback, and the
// link-local addresses of cloud metadata services. To prevent server-side request forgery
// through redirects or DNS, a download dials such an address only for the host in the original
// URL, and for the proxy in the agent's environment.
package outbound

import (
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"fleet/node/lib/sleep"
)

const (
	// MaxSize is the largest file that is fetched, in bytes.
	MaxSize = 1 << 30

	maxRedirects   = 5
	maxHeaderBytes = 64 << 10
	headerTime     = 30 * time.Second // timeout for response headers

	maxAttempts   = 4
	maxRetryDelay = 30 * time.Second
)

// defaultPorts maps a URL scheme to its default port.
var defaultPorts = map[string]string{"http": "80", "https": "443"}

// isHTTP reports whether a URL's scheme is http or https.
func isHTTP(u *url.URL) bool { return u.Scheme == "http" || u.Scheme == "https" }

// Request is a file to fetch.
type Request struct {
	URL            string
	User, Password string // optional HTTP basic authentication, sent only to URL's host
	SHA256         string // optional expected digest, in hex
	Insecure       bool   // allow plain HTTP without a digest
}

// Fetch downloads a file to w. On error, the caller must discard what was written.
func Fetch(ctx context.Context, r Request, w io.Writer) error {
	u, err := url.Parse(r.URL)
	switch {
	case err != nil || u.Host == "" || !isHTTP(u):
		return errors.New("the URL does not look like https://HOST/PATH")
	case u.User != nil:
		return errors.New("the URL contains a password, which would appear in logs: use the username and password fields instead")
	}
	if want := r.SHA256; want != "" {
		if b, err := hex.DecodeString(want); err != nil || len(b) != sha256.Size {
			return errors.New("sha256 is not 64 hex digits")
		}
	}
	allowPlain := r.SHA256 != "" || r.Insecure
	if u.Scheme == "http" && !allowPlain {
		return errors.New("plain HTTP does not protect the content: use https, specify sha256, or set allowInsecureDownload")
	}

	client := http.Client{
		Transport: &downloadTransport{request: r, origin: u},
		CheckRedirect: func(next *http.Request, via []*http.Request) error {
			switch {
			case len(via) > maxRedirects:
				return fmt.Errorf("more than %d redirects", maxRedirects)
			case next.URL.Scheme != "https" && !allowPlain:
				return errors.New("refusing a redirect to plain HTTP")
			}
			return nil
		},
	}
	response, err := get(ctx, &client, u)
	if err != nil {
		return err
	}
	defer response.Body.Close() //nolint:errcheck // only read from

	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s answered %s", u.Host, response.Status)
	}
	if response.ContentLength > MaxSize {
		return fmt.Errorf("the file has %d bytes, which exceeds the limit of %d", response.ContentLength, MaxSize)
	}

	// The server may omit Content-Length, so read one extra byte to detect an oversized file.
	sum := sha256.New()
	n, err := io.Copy(io.MultiWriter(w, sum), io.LimitReader(response.Body, MaxSize+1))
	switch got := hex.EncodeToString(sum.Sum(nil)); {
	case err != nil:
		return err
	case n > MaxSize:
		return fmt.Errorf("the file exceeds the limit of %d bytes", MaxSize)
	case r.SHA256 != "" && !strings.EqualFold(got, r.SHA256):
		return fmt.Errorf("the file's SHA-256 is %s, which does not match the document's sha256", got)
	}
	return nil
}

// get requests a URL, and repeats the request while the server reports a temporary error.
func get(ctx context.Context, client *http.Client, u *url.URL) (*http.Response, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, u.String(), nil)
	if err != nil {
		return nil, err
	}
	for attempt := 1; ; attempt++ {
		response, err := client.Do(request)
		if err != nil {
			return response, err
		}
		if !slices.Contains(temporary, response.StatusCode) {
			return response, nil
		}

		_ = response.Body.Close()
		if attempt == maxAttempts {
			return nil, fmt.Errorf("%s answered %s, after %d attempts", u.Host, response.Status, attempt)
		}
		if !sleep.For(ctx, retryDelay(attempt, response.Header.Get("Retry-After"))) {
			return nil, context.Cause(ctx)
		}
	}
}

// temporary are the status codes that curl --retry repeats a request for.
var temporary = []int{
	http.StatusRequestTimeout, http.StatusTooManyRequests, http.StatusInternalServerError,
	http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout,
}

// retryDelay is the wait after a failed attempt. Jitter keeps hosts from retrying in step.
func retryDelay(attempt int, retryAfter string) time.Duration {
	delay := time.Second << (attempt - 1)
	if seconds, err := strconv.ParseUint(retryAfter, 10, 32); err == nil {
		delay = time.Duration(seconds) * time.Second
	} else if at, err := http.ParseTime(retryAfter); err == nil {
		delay = max(time.Until(at), delay)
	}
	delay = min(delay, maxRetryDelay)
	return min(delay+rand.N(delay/4+1), maxRetryDelay)
}

// proxyFor selects the proxy for a request. Tests replace it.
var proxyFor = http.ProxyFromEnvironment

// downloadTransport sends the requests of one download, and decides for each redirect target
// whether it gets the credentials and which addresses it may have.
type downloadTransport struct {
	request Request
	origin  *url.URL
}

func (t *downloadTransport) RoundTrip(request *http.Request) (*http.Response, error) {
	request = request.Clone(request.Context())
	request.Header = http.Header{"User-Agent": {"fleet"}}
	hasCredentials := t.request.User != "" || t.request.Password != ""
	if hasCredentials && sharesCredentials(t.origin, request.URL) {
		request.SetBasicAuth(t.request.User, t.request.Password)
	}

	proxy, err := proxyFor(request)
	if err != nil {
		return nil, errors.New("the agent's HTTP_PROXY or HTTPS_PROXY is invalid") // err may quote a password
	}
	dialer := net.Dialer{Timeout: headerTime}
	switch host := request.URL.Hostname(); {
	case strings.EqualFold(host, t.origin.Hostname()):
		// The document names this host, so it may have any address.
	case proxy == nil:
		dialer.Control = func(_, resolved string, _ syscall.RawConn) error {
			a, err := netip.ParseAddrPort(resolved)
			if err != nil {
				return err
			}
			return rejectLocal(a.Addr())
		}
	default:
		// Check the target's addresses here, because the dialer sees only the proxy, which may
		// legitimately run on this host. If only the proxy can resolve the name, rely on the proxy's
		// access rules.
		addresses, _ := net.DefaultResolver.LookupNetIP(request.Context(), "ip", host)
		if err := rejectLocal(addresses...); err != nil {
			return nil, err
		}
	}

	transport := &http.Transport{
		Proxy:                 http.ProxyURL(proxy),
		DialContext:           dialer.DialContext,
		ResponseHeaderTimeout: headerTime,
		TLSHandshakeTimeout:   headerTime,
		ForceAttemptHTTP2:     true,
		DisableKeepAlives:     true,
		DisableCompression:    true, // a .tar.gz served with Content-Encoding: gzip must stay compressed
	}
	proxyUsesTLS := proxy != nil && proxy.Scheme == "https"
	if request.URL.Scheme == "https" || proxyUsesTLS {
		transport.TLSClientConfig = &tls.Config{RootCAs: currentRoots()}
	}
	return transport.RoundTrip(request)
}

// sharesCredentials reports whether credentials for origin may be sent to target:
// it has the same scheme, host and port, or is that host's upgrade to https.
func sharesCredentials(origin, target *url.URL) bool {
	if !strings.EqualFold(origin.Hostname(), target.Hostname()) {
		return false
	}
	if origin.Scheme != target.Scheme {
		return target.Scheme == "https"
	}
	standard := defaultPorts[origin.Scheme]
	return cmp.Or(origin.Port(), standard) == cmp.Or(target.Port(), standard)
}

func rejectLocal(addresses ...netip.Addr) error {
	if i := slices.IndexFunc(addresses, isLocal); i >= 0 {
		return fmt.Errorf("refusing to connect to %s, a local or link-local address that the document does not name", addresses[i].Unmap())
	}
	return nil
}

// nat64 is the well-known NAT64 prefix, which embeds IPv4 addresses.
var nat64 = netip.MustParsePrefix("64:ff9b::/96")

// unwrapIPv4 returns the IPv4 address inside an IPv4-mapped or NAT64 address, or else a itself.
func unwrapIPv4(a netip.Addr) netip.Addr {
	a = a.WithZone("").Unmap() // an address with a zone matches no prefix
	if !nat64.Contains(a) {
		return a
	}
	b := a.As16()
	return netip.AddrFrom4([4]byte(b[12:]))
}

// ec2MetadataV6 serves the host's AWS credentials. Unlike its IPv4 twin, it is not in a link-local
// range, but it must be treated as if it were.
var ec2MetadataV6 = netip.MustParseAddr("fd00:ec2::254")

// isLocal reports whether an address is loopback, link-local, unspecified or multicast,
// including IPv4-mapped and NAT64 forms.
func isLocal(a netip.Addr) bool {
	a = unwrapIPv4(a)
	return a.IsLoopback() || isLinkLocal(a) || a.IsUnspecified() || a.IsMulticast()
}

func isLinkLocal(a netip.Addr) bool { return a.IsLinkLocalUnicast() || a == ec2MetadataV6 }
