package outbound

import (
	"context"
	"encoding/pem"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"

	"fleet/node/lib/testcheck"
)

func TestRouteAddresses(t *testing.T) {
	defer func(f func() ([]net.Addr, error)) { ownAddresses = f }(ownAddresses)
	ownAddresses = func() ([]net.Addr, error) { return []net.Addr{&net.IPNet{IP: net.ParseIP("192.0.2.1")}}, nil }
	defer func(f func(context.Context, string, string) ([]netip.Addr, error)) { lookup = f }(lookup)
	for _, c := range []struct {
		address                  string
		literal, named, confined bool // whether it is allowed
	}{
		{"192.0.2.2", true, true, true},
		{"2001:db8::1", true, true, true},
		{"192.0.2.1", true, true, false},
		{"::ffff:192.0.2.1", true, true, false},
		{"127.0.0.2", true, true, false},
		{"::1", true, true, false},
		{"0.0.0.0", true, true, false},
		{"169.254.1.1", true, false, false},
		{"::ffff:169.254.1.1", true, false, false},
		{"64:ff9b::a9fe:101", true, false, false},
		{"fe80::1%eth0", true, false, false},
	} {
		a := netip.MustParseAddr(c.address)
		lookup = func(context.Context, string, string) ([]netip.Addr, error) { return []netip.Addr{a}, nil }
		for host, free := range map[string]bool{c.address: c.literal, "hooks.example": c.named} {
			for r, want := range map[Route]bool{{}: free, {Confined: true}: c.confined} {
				if direct, proxied := r.check(host, a), r.checkProxied(t.Context(), host); (direct == nil) != want || (proxied == nil) != want {
					t.Errorf("%+v, %s at %s: %v, %v", r, host, a, direct, proxied)
				}
			}
		}
	}
	lookup = func(context.Context, string, string) ([]netip.Addr, error) { return nil, io.EOF }
	for host, want := range map[string]bool{"only.the.proxy.example": true, "127.1": false, "0x7f000001": false, "2130706433": false} {
		if err := (Route{Confined: true}).checkProxied(t.Context(), host); (err == nil) != want {
			t.Errorf("%s: %v", host, err)
		}
	}
}

func routeGet(r Route, address string) (*http.Response, error) {
	client, err := r.HTTPClient()
	if err != nil {
		return nil, err
	}
	defer client.CloseIdleConnections()
	response, err := client.Get(address)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	_, err = io.Copy(io.Discard, response.Body)
	return response, err
}

// tunnelProxy connects to one address, for ana:hunter2. It sends its answer and the greeting in one write.
func tunnelProxy(t *testing.T, target, greeting string) (address string, used *atomic.Int32) {
	used = &atomic.Int32{}
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		near, _, _ := http.NewResponseController(w).Hijack()
		defer near.Close()
		if given := r.Header.Get("Proxy-Authorization"); given != "Basic YW5hOmh1bnRlcjI=" || r.Method != http.MethodConnect {
			io.WriteString(near, "HTTP/1.1 407 not "+given+"\r\n\r\n")
			return
		}
		far, err := net.Dial("tcp", target)
		if err != nil {
			return
		}
		defer far.Close()
		used.Add(1)
		io.WriteString(near, "HTTP/1.1 200 OK\r\n\r\n"+greeting)
		go io.Copy(near, far)
		io.Copy(far, near)
	}))
	t.Cleanup(s.Close)
	return s.Listener.Addr().String(), used
}

func TestRouteConnections(t *testing.T) {
	s := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/moved":
			http.Redirect(w, r, "/", http.StatusFound)
		case "/large":
			w.Write(make([]byte, MaxResponse+1))
		}
	}))
	defer s.Close()
	target, ca := s.Listener.Addr().String(), string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw}))
	proxy, used := tunnelProxy(t, target, "")
	for r, want := range map[Route]string{
		{CA: ca, Proxy: "none"}:                         "",
		{CA: ca, Proxy: "http://ana:hunter2@" + proxy}:  "",
		{CA: ca, Proxy: "ana:hunter2@" + proxy + "\n"}:  "",
		{CA: ca, Proxy: "http://ana:hunter3@" + proxy}:  "answered 407 Proxy Authentication Required",
		{CA: ca, Proxy: "http://ana:hunter%@" + proxy}:  "must look like",
		{CA: ca, Proxy: "http://ana:1/hunter@" + proxy}: "must look like",
		{Proxy: "http://ana:hunter2@" + proxy}:          "unknown authority",
		{Proxy: "none"}:                                 "unknown authority",
		{CA: "junk", Proxy: "none"}:                     "no PEM certificate",
		{CA: ca, Proxy: "none", Confined: true}:         "roles do not permit",
		{Proxy: "ana:hunter2@" + proxy, Confined: true}: "roles do not permit",
	} {
		_, getErr := routeGet(r, s.URL)
		conn, dialErr := r.Dial(t.Context(), "tls", target)
		if dialErr == nil {
			conn.Close()
		}
		for _, err := range []error{getErr, dialErr} {
			if (err == nil) != (want == "") || err != nil && (!strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter") || strings.Contains(err.Error(), "Basic")) {
				t.Errorf("proxy %q: got %v, want %q", r.Proxy, err, want)
			}
		}
	}
	if used.Load() != 6 {
		t.Errorf("%d tunnels, want 6", used.Load())
	}
	if response, err := routeGet(Route{CA: ca, Proxy: "none"}, s.URL+"/moved"); err != nil || response.StatusCode != http.StatusFound {
		t.Errorf("redirect: %v, %v", response, err)
	}
	if _, err := routeGet(Route{CA: ca, Proxy: "none"}, s.URL+"/large"); err == nil {
		t.Error("an oversized response was read")
	}

	// A confined route may use a local proxy that is set in the agent's environment, but not one
	// that is set in Route.Proxy.
	defer func(f func(*http.Request) (*url.URL, error)) { proxyFor = f }(proxyFor)
	defer func(f func(context.Context, string, string) ([]netip.Addr, error)) { lookup = f }(lookup)
	proxyFor = func(*http.Request) (*url.URL, error) { return url.Parse("http://ana:hunter2@" + proxy) }
	lookup = func(context.Context, string, string) ([]netip.Addr, error) { return nil, io.EOF }
	_, err := routeGet(Route{CA: ca, Confined: true}, "https://example.com") // the name in the test certificate
	testcheck.NoError(t, err)
	if _, err := routeGet(Route{CA: ca, Confined: true, Proxy: "ana:hunter2@" + proxy}, "https://example.com"); err == nil {
		t.Error("a confined route used a proxy on this host")
	}
	if _, err := routeGet(Route{CA: ca, Proxy: "none"}, s.URL); err != nil || used.Load() != 7 {
		t.Errorf("none: %v, %d tunnels", err, used.Load())
	}
}

func TestTunnelKeepsGreeting(t *testing.T) {
	s := httptest.NewServer(nil)
	defer s.Close()
	target := s.Listener.Addr().String()
	proxy, _ := tunnelProxy(t, target, "220 ready")
	r := Route{Proxy: "ana:hunter2@" + proxy}
	conn, err := r.Dial(t.Context(), "tcp", target)
	testcheck.NoError(t, err)
	defer conn.Close()
	greeting := make([]byte, 9)
	if _, err := io.ReadFull(conn, greeting); err != nil || string(greeting) != "220 ready" {
		t.Errorf("%q, %v", greeting, err)
	}
	if _, err := r.Dial(t.Context(), "udp", target); err == nil {
		t.Error("UDP bypassed the proxy")
	}
}

func TestFetchS3ChecksProxiedHost(t *testing.T) {
	// The proxy answers every request itself, and forwards nothing.
	var requests atomic.Int32
	proxy := serve(t, func(http.ResponseWriter, *http.Request) { requests.Add(1) })
	proxyFor = func(*http.Request) (*url.URL, error) { return url.Parse(proxy.URL) }
	t.Cleanup(func() {
		proxyFor = http.ProxyFromEnvironment
		lookup = net.DefaultResolver.LookupNetIP
	})

	const emptySHA256 = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"
	request := S3Request{S3Config: S3Config{Location: "s3://bucket/key", Endpoint: "http://s3.example"}, SHA256: emptySHA256}
	discard := func(f S3File) error { return f.Fetch(io.Discard) }
	for address, allowed := range map[string]bool{"192.0.2.2": true, "169.254.1.1": false} {
		resolved := []netip.Addr{netip.MustParseAddr(address)}
		lookup = func(context.Context, string, string) ([]netip.Addr, error) { return resolved, nil }

		err := FetchS3(t.Context(), request, discard)
		reachedProxy := requests.Swap(0) > 0
		if reachedProxy != allowed || (err == nil) != allowed {
			t.Errorf("%s: reached the proxy: %t, error: %v", address, reachedProxy, err)
		}
	}
}
