package outbound

import (
	"bytes"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"
)

const fileSum = "3a6eb0790f39ac87c94f3856b2dd2c5d110e6811602261a9a923d3bb23adc8b7" // SHA-256 of "data"

func TestFetch(t *testing.T) {
	mux := http.NewServeMux()
	mux.HandleFunc("/file", func(w http.ResponseWriter, r *http.Request) {
		if user, password, ok := r.BasicAuth(); ok && (user != "u" || password != "p") {
			w.WriteHeader(http.StatusUnauthorized)
		}
		_, _ = w.Write([]byte("data"))
	})
	mux.HandleFunc("/large", func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Content-Length", "9999999999") })
	mux.Handle("/again", http.RedirectHandler("/again", http.StatusFound))
	server := httptest.NewServer(mux)
	defer server.Close()
	_, port, _ := net.SplitHostPort(server.Listener.Addr().String())
	// Redirects lead to the same server, also under another local name.
	mux.Handle("/self", http.RedirectHandler("/file", http.StatusFound))
	mux.Handle("/inner", http.RedirectHandler("http://localhost:"+port+"/file", http.StatusFound))

	tests := []struct {
		name    string
		request Request // its URL is a path
		want    string  // substring of the error; "" on success
	}{
		{"with a digest", Request{URL: "/file", SHA256: fileSum}, ""},
		{"digest in capitals", Request{URL: "/file", SHA256: strings.ToUpper(fileSum)}, ""},
		{"as the document wants it", Request{URL: "/file", Insecure: true}, ""},
		{"password", Request{URL: "/file", User: "u", Password: "p", Insecure: true}, ""},
		{"redirect to the named host", Request{URL: "/self", Insecure: true}, ""},
		{"plain HTTP", Request{URL: "/file"}, "sha256"},
		{"another file", Request{URL: "/file", SHA256: strings.Repeat("0", 64)}, "the file's SHA-256 is " + fileSum},
		{"half a digest", Request{URL: "/file", SHA256: "3a6e"}, "64 hex digits"},
		{"wrong password", Request{URL: "/file", User: "u", Password: "x", Insecure: true}, "401"},
		{"missing", Request{URL: "/nothing", Insecure: true}, "404"},
		{"too large", Request{URL: "/large", Insecure: true}, "exceeds the limit"},
		{"endless redirects", Request{URL: "/again", Insecure: true}, "redirects"},
		{"redirect to another address of this host", Request{URL: "/inner", Insecure: true}, "does not name"},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			test.request.URL = server.URL + test.request.URL
			var got bytes.Buffer
			err := Fetch(t.Context(), test.request, &got)
			if test.want == "" && (err != nil || got.String() != "data") || test.want != "" && (err == nil || !strings.Contains(err.Error(), test.want)) {
				t.Errorf("got %q, %v, want %q", got.String(), err, test.want)
			}
		})
	}
	for _, bad := range []string{"", "file:///etc/passwd", "ftp://h/x", "https:///x", "https://u:p@h/x"} {
		if err := Fetch(t.Context(), Request{URL: bad}, &bytes.Buffer{}); err == nil {
			t.Errorf("%q was fetched", bad)
		}
	}
}

func TestIsLocal(t *testing.T) {
	for address, want := range map[string]bool{
		"127.0.0.1": true, "127.9.9.9": true, "::1": true, "::ffff:127.0.0.1": true, "169.254.169.254": true, "fe80::1": true, "0.0.0.0": true, "::": true,
		"::%lo": true, "64:ff9b::7f00:1%eth0": true, "fd00:ec2::254": true, "fd00:ec2::254%eth0": true,
		"64:ff9b::a9fe:a9fe": true, "10.0.0.1": false, "192.168.1.1": false, "fd00::1": false, "203.0.113.7": false, "64:ff9b::cb00:7107": false,
	} {
		if got := isLocal(netip.MustParseAddr(address)); got != want {
			t.Errorf("%s: %v", address, got)
		}
	}
}
