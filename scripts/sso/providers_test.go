//go:build sso

package sso

// How each provider is defined, and how a person proves their identity to it.

import (
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"

	"fleet/node/lib/testcheck"
)

type provider struct {
	name   string
	flags  []string // flags for "fleet sso put"
	paste  bool     // OIDC: the browser is on another machine
	format string   // LDAP: how a user is spelled, with USER for the name
}

func oidc(name, port string, paste bool, flags ...string) provider {
	return provider{name: name, paste: paste, flags: append(flags, "--issuer", "https://localhost:"+port)}
}

func ldap(name, format string, flags ...string) provider {
	return provider{name: name, format: format, flags: append(flags,
		"--bind-password", "/sso/bind", "--console", "portal", "--console-url", consoleURL, "--console-ca", serverFile("ca.pem"))}
}

func (s *site) put(t *testing.T, p provider) {
	t.Helper()
	s.admin.fleet(t, slices.Concat([]string{"sso", "put", p.name, "--ca", serverFile("ca.pem"), "--group", "web-team=web-ops", "--group", "db-team=db-ops"}, p.flags)...).exits(0)
}

// login runs "fleet login --sso" for a person on a new machine, until it exits.
func (s *site) login(t *testing.T, p provider, person string, flags ...string) (user, *process) {
	t.Helper()
	u := newUser(t)
	args := slices.Concat([]string{"login", "--sso", s.voter, "--fleet", s.id, "--provider", p.name, "-o", "json"}, flags)
	if p.format != "" {
		args = append(args, "--user")
	}
	return u, p.authenticate(t, u, person, args...)
}

// redirectPort is held by the one process that can listen for the browser's redirect.
var redirectPort sync.Mutex

// authenticate runs a command that asks for a person's identity, until it exits. For a directory,
// the user is appended to args.
func (p provider) authenticate(t *testing.T, u user, person string, args ...string) *process {
	t.Helper()
	password := read(t, serverFile("password"))
	if p.format != "" {
		command := u.fleet(t, append(args, strings.Replace(p.format, "USER", person, 1), "--password-stdin")...).enter(password)
		command.wait()
		return command
	}
	redirectPort.Lock()
	defer redirectPort.Unlock()
	command := u.fleet(t, append(args, "--no-browser")...)
	link := strings.TrimSpace(command.prints(`https://localhost:\d+/auth\?\S+\n`))

	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(read(t, serverFile("ca.pem"))))
	jar, _ := cookiejar.New(nil)
	browser := &http.Client{Jar: jar, Timeout: patience, Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}}
	defer browser.CloseIdleConnections()
	browser.CheckRedirect = func(next *http.Request, _ []*http.Request) error {
		if p.paste && next.URL.Path == "/callback" {
			command.enter(next.URL.String())
			return http.ErrUseLastResponse
		}
		return nil
	}
	form, err := browser.Get(link)
	testcheck.NoError(t, err)
	form.Body.Close()
	last, err := browser.PostForm(form.Request.URL.String(), url.Values{"login": {person}, "password": {password}})
	testcheck.NoError(t, err)
	last.Body.Close()
	command.wait()
	return command
}

// startOIDC starts a provider that other tests do not use. Each start has a new signing key.
func startOIDC(t *testing.T, port string) *process {
	t.Helper()
	server := start(t, exec.Command("node", "oidc.js", os.Getenv("SSO_DIR"), port))
	eventually(t, "the OIDC provider", func() bool {
		if server.exited() {
			t.Fatal(server)
		}
		return os.Remove(serverFile("oidc-"+port+".ready")) == nil
	})
	return server
}
