package console

import (
	"net"
	"net/http"
	"net/url"
	"strings"

	"fleet/node/fleet"
	"fleet/node/inbound"
	"fleet/node/lib/clientaddr"
	"fleet/node/lib/lazyregexp"
)

// contentPolicy allows only the console's own files. xterm.js needs inline styles.
// Trusted Types without a policy make the browser reject every attempt to insert HTML.
const contentPolicy = "default-src 'none'; script-src 'self'; style-src 'self' 'unsafe-inline'; img-src 'self' data:; " +
	"connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; " +
	"require-trusted-types-for 'script'; trusted-types 'none'"

// loopbackHost matches the names that no DNS server controls. Any port is allowed,
// because a tunnel may use another one.
var loopbackHost = lazyregexp.New(`^(127\.0\.0\.1|localhost|\[::1\])(:[0-9]{1,5})?$`)

// guard rejects DNS rebinding and cross-origin requests, and sets the security headers.
func guard(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		setSecurityHeaders(w)
		origins := r.Header.Values("Origin")
		own := len(origins) == 1 && origins[0] == "http://"+r.Host
		switch {
		case !loopbackHost.MatchString(r.Host):
			http.Error(w, "The fleet console answers only at 127.0.0.1 and localhost.", http.StatusMisdirectedRequest)
		case !own && (len(origins) > 0 || strings.HasPrefix(r.URL.Path, "/api/")):
			http.Error(w, "The fleet console answers only its own page.", http.StatusForbidden)
		default:
			next.ServeHTTP(w, r)
		}
	})
}

func setSecurityHeaders(w http.ResponseWriter) {
	for name, value := range map[string]string{
		"Content-Security-Policy":      contentPolicy,
		"Cross-Origin-Opener-Policy":   "same-origin",
		"Cross-Origin-Resource-Policy": "same-origin",
		"Referrer-Policy":              "same-origin", // "no-referrer" would make the page's own Origin "null"
		"X-Content-Type-Options":       "nosniff",
		"Cache-Control":                "no-store",
	} {
		w.Header().Set(name, value)
	}
}

// guard admits only the URL of a shared console as Origin. It passes the browser's address on to
// the voters. The Host header can be any, because proxies and health checks send their own.
func (s *sharedState) guard(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		setSecurityHeaders(w)
		origins := r.Header.Values("Origin")
		own := len(origins) == 1 && origins[0] == s.URL
		callback := r.Method == http.MethodGet && r.URL.Path == CallbackPath // exempt from the Origin check: it comes from the provider's login form, and only serves the page
		switch {
		case r.Method == http.MethodOptions || r.URL.Path == HealthPath: // haproxy sends OPTIONS by default
			w.WriteHeader(http.StatusOK)
		case r.Method == http.MethodGet && s.isAlias(r.Host):
			http.Redirect(w, r, s.URL+"/"+strings.TrimPrefix(r.URL.RequestURI(), "/"), http.StatusFound)
		case !own && !callback && (len(origins) > 0 || strings.HasPrefix(r.URL.Path, "/api/")) && !strings.HasPrefix(r.URL.Path, "/static/"):
			writeError(w, http.StatusForbidden, fleet.Errorf(fleet.Invalid, "this fleet console answers only at %s", s.URL).
				WithHint("open that address, or ask an administrator to correct the console's --url"))
		default:
			r.Host = s.host // the WebSocket handshake compares Host with Origin
			next.ServeHTTP(w, r.WithContext(clientaddr.With(r.Context(), inbound.Source(r).String())))
		}
	})
}

// HealthPath is where a shared console answers health checks.
const HealthPath = "/healthz"

// isAlias reports whether a host is another name in the certificate from which the URL was taken.
func (s *sharedState) isAlias(host string) bool {
	name := (&url.URL{Host: host}).Hostname()
	return s.aliases != nil && strings.TrimSuffix(strings.ToLower(host), ":443") != s.host && net.ParseIP(name) == nil && s.aliases.VerifyHostname(name) == nil
}
