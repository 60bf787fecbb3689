package console

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coder/websocket"

	"fleet/node/api/client"
	"fleet/node/feature/oidc/oidctest"
	shell "fleet/node/feature/session"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/inbound"
	"fleet/node/lib/testcheck"
	"fleet/node/operator"
	"fleet/node/operator/access"
	"fleet/node/operator/definitions"
	"fleet/node/operator/logins"
	"fleet/node/operator/run"
	"fleet/node/operator/targets"
	"fleet/node/spec/sso"
	"fleet/node/ssm"
)

// TestMain also runs the shells of sessions, which a host starts through its own binary.
func TestMain(m *testing.M) {
	if len(os.Args) == 3 && os.Args[1] == shell.ChildCommand {
		if err := shell.RunHelper(os.Args[2]); err != nil {
			log.Fatal(err)
		}
		return
	}
	os.Exit(m.Run())
}

// trustOf returns the settings of a client that trusts a shared console's certificate.
func trustOf(s *Server) *tls.Config {
	if s.shared == nil {
		return nil
	}
	roots := x509.NewCertPool()
	roots.AddCert(s.shared.aliases)
	return &tls.Config{RootCAs: roots}
}

type lockedLog struct {
	mu   sync.Mutex
	text string
}

func (l *lockedLog) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.text += string(b)
	return len(b), nil
}

func (l *lockedLog) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text
}

// A team is a shared console for a fleet in which alice has node02 and /web, and bob has node03 and /db.
type team struct {
	*Server
	admin    *client.Client
	provider *oidctest.Server
	corp     *fleet.IdentityProvider
	hostIDs  map[string]string // by role
	log      lockedLog
	dialed   sync.Map    // the console's connections to voters, as keys
	down     atomic.Bool // the console cannot reach the voters
}

func startTeam(t *testing.T) *team {
	f := startTestFleet(t, 3)
	ctx, cred := t.Context(), f.Credential()
	admin, err := client.Open(ctx, cred, client.Options{})
	testcheck.NoError(t, err)
	t.Cleanup(admin.Close)
	c := &team{admin: admin, provider: oidctest.Start(t), hostIDs: map[string]string{}}
	provider := c.provider.Provider()
	for role, host := range map[string]string{"web": "node02", "db": "node03"} {
		n, err := targets.One(ctx, admin, host, false)
		testcheck.NoError(t, err)
		c.hostIDs[role] = string(n.InstanceId)
		_, err = targets.ChangeLabels(ctx, admin, *n, []ssm.Tag{{Key: "role", Value: role}}, nil)
		testcheck.NoError(t, err)
		rules := &fleet.AccessRole{Rules: []fleet.AccessRule{{
			Operations: []string{"SendCommand", "CancelCommand", "StartSession", "DefineParameter"}, Labels: map[string]string{"role": role}, Paths: []string{"/" + role},
		}}}
		testcheck.NoError(t, access.NormalizeRole(role, rules))
		_, err = access.PutRole(ctx, admin, role, rules)
		testcheck.NoError(t, err)
		provider.Groups = append(provider.Groups, fleet.GroupRoles{Group: role + "-team", Roles: []string{role}})
	}
	c.corp = provider
	c.putProvider(t, "corp", provider)

	// A directory that is down: it closes each connection.
	directory := httptest.NewUnstartedServer(nil).Listener
	t.Cleanup(func() { _ = directory.Close() })
	go func() {
		for conn, err := directory.Accept(); err == nil; conn, err = directory.Accept() {
			_ = conn.Close()
		}
	}()
	c.putProvider(t, "people", &fleet.IdentityProvider{Groups: provider.Groups, LDAP: &fleet.LDAPProvider{
		Servers: []string{"ldaps://" + directory.Addr().String()}, BaseDN: "dc=test", Consoles: []string{string(cred.Operator)}, ConsoleURL: "https://console.test",
	}})

	public, key, _ := ed25519.GenerateKey(nil)
	template := &x509.Certificate{NotAfter: time.Now().Add(time.Hour), IPAddresses: []net.IP{{127, 0, 0, 1}}, DNSNames: []string{"*.example.test"}}
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, key)
	testcheck.NoError(t, err)
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		if c.down.Load() {
			return nil, errors.New("the network is down")
		}
		conn, err := new(net.Dialer).DialContext(ctx, network, address)
		if err == nil {
			c.dialed.Store(conn, nil)
		}
		return conn, err
	}
	c.Server, err = ListenShared(Config{IdleTimeout: time.Hour, Assets: testPage, ErrorLog: log.New(&c.log, "", 0)}, Shared{
		Address: &net.TCPAddr{IP: net.IP{127, 0, 0, 1}}, Log: log.New(&c.log, "", 0),
		TLS: &tls.Config{GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
			return &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, nil
		}},
		Fleet:   logins.NewConnector(cred.Fleet, client.Options{Addresses: cred.Addresses, KeepTrust: func(fleet.PublicKey, *identity.Trust) {}}, LimitConnections(dial)),
		Proxies: inbound.Proxies{netip.MustParsePrefix(testProxy + "/32")},
		// Only password logins may use it.
		Credential: &cred, CheckHost: func(context.Context) error { return nil },
	})
	testcheck.NoError(t, err)
	serveUntilCleanup(t, c.Server)
	return c
}

func (c *team) putProvider(t *testing.T, name string, p *fleet.IdentityProvider) {
	t.Helper()
	content, err := sso.Encode(p)
	testcheck.NoError(t, err)
	_, err = definitions.Put(t.Context(), c.admin, fleet.ProviderType, []client.Change{definitions.NewVersion(name, content, nil)}, nil)
	testcheck.NoError(t, err)
}

func (c *team) post(t *testing.T, token, route string, req any) (int, string) {
	t.Helper()
	b, err := json.Marshal(req)
	testcheck.NoError(t, err)
	status, body, _ := probe{method: http.MethodPost, path: "/api/" + route, origin: c.URL(), token: token, body: string(b)}.send(t, c.Server)
	return status, body
}

func succeed[Resp any](t *testing.T, c *team, token, route string, req any) (resp Resp) {
	t.Helper()
	if status, body := c.post(t, token, route, req); status != http.StatusOK || json.Unmarshal([]byte(body), &resp) != nil {
		t.Fatalf("%s: status %d: %s", route, status, body)
	}
	return resp
}

type fields = map[string]any

// authorize returns the request with which the page finishes a login.
func (c *team) authorize(t *testing.T, user, group string) fields {
	started := succeed[startedAttempt](t, c, "", "sso.start", fields{"Provider": "corp"})
	redirect := c.provider.Authorize(started.URL, fields{"preferred_username": user, "groups": []string{group}})
	return fields{"Handle": started.Handle, "Query": "?" + redirect.Encode()}
}

func (c *team) logIn(t *testing.T, user, group string) string {
	t.Helper()
	return succeed[sessionToken](t, c, "", "sso.finish", c.authorize(t, user, group)).Token
}

func (c *team) greet(t *testing.T, token, route string, h fields) *websocket.Conn {
	t.Helper()
	conn, _, err := websocket.Dial(t.Context(), c.URL()+"/api/"+route, &websocket.DialOptions{
		HTTPClient: &http.Client{Transport: &http.Transport{TLSClientConfig: trustOf(c.Server)}},
		HTTPHeader: http.Header{"Origin": {c.URL()}}, Subprotocols: []string{subprotocol, token},
	})
	testcheck.NoError(t, err)
	t.Cleanup(func() { _ = conn.CloseNow() })
	b, _ := json.Marshal(h)
	testcheck.NoError(t, conn.Write(t.Context(), websocket.MessageText, b))
	return conn
}

func (c *team) open(t *testing.T, token, route string, req any) *websocket.Conn {
	t.Helper()
	return c.greet(t, token, route, fields{"ID": rand.Text(), "Request": req})
}

// readUntil returns what a stream sends until it contains a text. An empty text waits for the end.
func readUntil(t *testing.T, conn *websocket.Conn, want string) (all string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for want == "" || !strings.Contains(all, want) {
		kind, b, err := conn.Read(ctx)
		if err != nil {
			t.Fatalf("waiting for %q: %v after %s", want, err, all)
		}
		if all += string(b); kind == websocket.MessageBinary {
			_ = conn.Write(ctx, websocket.MessageText, []byte(`{"Shown":true}`))
		} else if want == "" && (strings.HasPrefix(string(b), `{"Error":`) || string(b) == `{"Done":true}`) {
			_ = conn.Close(websocket.StatusNormalClosure, "") // the console may close first
			break
		}
	}
	return all
}

func TestSharedConsole(t *testing.T) {
	t.Parallel()
	c := startTeam(t)

	// A session without input frees its connections while the other tests run.
	token := c.logIn(t, "idle", "web-team")
	succeed[any](t, c, token, "status", none{})
	idle := c.logins.find(token)
	c.logins.mu.Lock()
	idle.until = idle.until.Add(-keepConnections)
	c.logins.mu.Unlock()
	var conns []net.Conn
	for conn := range c.dialed.Range {
		conns = append(conns, conn.(net.Conn))
	}
	defer func() {
		isOpen := func(conn net.Conn) bool { return conn.SetWriteDeadline(time.Time{}) == nil }
		for deadline := time.Now().Add(30 * time.Second); slices.ContainsFunc(conns, isOpen); time.Sleep(10 * time.Millisecond) {
			if time.Now().After(deadline) {
				t.Fatal("an idle session holds a connection to a voter")
			}
		}
		succeed[any](t, c, token, "status", none{})
	}()

	t.Run("every route is guarded", c.testGuard)
	t.Run("failed logins", c.testFailedLogins)
	t.Run("people are isolated", c.testIsolation)
	t.Run("the browser's address is recorded", c.testAddresses)
	t.Run("a trusted proxy reports the address", c.testTrustedProxy)
	t.Run("a revocation does not look like a break-in", c.testRevokedTab)
	t.Run("logging out ends the login", c.testLogout)
	t.Run("a join token ends when it says", c.testJoinToken)
	t.Run("a refused login is recorded", c.testRefusedLogins)
	t.Run("editing a secret does not read it", c.testSecretEdits)
	t.Run("an outage locks no account", c.testDirectoryOutage)
	t.Run("a terminal outlives its connection", c.testResume)
	t.Run("streams are bounded", c.testStreamBounds)
	t.Run("a suspended login ends unasked", c.testSuspension)
}

func (c *team) testDirectoryOutage(t *testing.T) {
	for range 6 { // one more than an account's limit
		if _, body := c.post(t, "", "sso.password", fields{"Provider": "people", "User": "alice", "Password": "x"}); !strings.Contains(body, "cannot check passwords at the moment") {
			t.Fatal(body)
		}
	}
	if n := strings.Count(c.log.String(), "the directory is unavailable"); n != 6 {
		t.Errorf("the directory was tried %d times:\n%s", n, &c.log)
	}
}

func (c *team) testStreamBounds(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("the terminal needs sh")
	}
	token, req := c.logIn(t, "busy", "web-team"), terminalRequest{Host: "node02", Columns: 80, Rows: 24}
	for range maxPersonStreams - 1 {
		c.shared.openStreams.Acquire("busy@corp")
	}
	last := c.open(t, token, "terminal", req)
	_, id, _ := strings.Cut(readUntil(t, last, `"Opened"`), `"ID":"`)
	id, _, _ = strings.Cut(id, `"`)
	readUntil(t, c.open(t, token, "terminal", req), "too many terminals")

	_ = last.Write(t.Context(), websocket.MessageBinary, make([]byte, terminalMessageSize+2)) // the console may close first
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var err error
	for err == nil {
		_, _, err = last.Read(ctx)
	}
	if ctx.Err() != nil {
		t.Error("a terminal accepts oversized input")
	}
	watch := fleet.WatchCommandRequest{CommandId: fleet.CommandID(id)}
	testcheck.NoError(t, run.Wait(t.Context(), c.admin, watch, time.Minute, func(*fleet.InvocationEvent) error { return nil }))
}

// The session sends no request, so only the background check can end it.
func (c *team) testSuspension(t *testing.T) {
	wider := *c.corp
	wider.Groups = append(slices.Clip(wider.Groups), fleet.GroupRoles{Group: "interns", Roles: []string{"db"}})
	c.putProvider(t, "corp", &wider)
	c.shared.leaseCheck = 20 * time.Millisecond
	in := c.logins.find(c.logIn(t, "intern", "interns"))
	if c.checkLease(t.Context(), in); in.ctx.Err() != nil {
		t.Fatal("a valid login has ended")
	}
	c.putProvider(t, "corp", c.corp)
	select {
	case <-in.ctx.Done():
	case <-time.After(time.Minute):
	}
	if got := c.logins.whyEnded(in.key); !errors.Is(got, endedRejected) {
		t.Errorf("got %q, want %q", got, endedRejected)
	}
}

func (c *team) testGuard(t *testing.T) {
	token, ended := c.logIn(t, "guard", "web-team"), c.logIn(t, "guard", "web-team")
	succeed[none](t, c, ended, "logout", none{})
	own := c.URL()
	foreign := map[string]struct {
		change func(*probe)
		want   int
	}{
		"null origin":  {func(p *probe) { p.origin = "null" }, http.StatusForbidden},
		"other port":   {func(p *probe) { p.origin = "https://127.0.0.1:1" }, http.StatusForbidden},
		"other scheme": {func(p *probe) { p.origin = strings.Replace(own, "https", "http", 1) }, http.StatusForbidden},
		"no origin":    {func(p *probe) { p.origin = "" }, http.StatusForbidden},
		"other host":   {func(p *probe) { p.host, p.origin = "localhost", "https://localhost" }, http.StatusForbidden},
	}
	// These need no connection, which keeps the table fast.
	handler := c.handler()
	check := func(name string, p probe, want int) {
		t.Helper()
		if got := p.serve(handler, own).Code; got != want {
			t.Errorf("%s, %s: status %d, want %d", p.path, name, got, want)
		}
	}
	for _, r := range append(Routes(), Route{Name: "activity"}, Route{Name: "logout"}) {
		good := probe{method: http.MethodPost, path: "/api/" + r.Name, origin: own, token: token, body: `{"NoSuchField":1}`}
		admitted := http.StatusUnprocessableEntity
		if r.IsStream() {
			good.method, admitted = http.MethodGet, http.StatusUpgradeRequired
		} else if r.call == nil {
			admitted = http.StatusOK
		}
		for name, f := range foreign {
			p := good
			f.change(&p)
			check(name, p, f.want)
		}
		for _, token := range []string{"", ended} {
			p := good
			p.token = token
			check("no session", p, http.StatusUnauthorized)
		}
		check("own page", good, admitted)
	}
	for _, route := range []string{"providers", "start", "finish", "password"} {
		for name, f := range foreign {
			p := probe{method: http.MethodPost, path: "/api/sso." + route, origin: own, body: "{}"}
			f.change(&p)
			check(name, p, f.want)
		}
	}
	flood := probe{method: http.MethodPost, path: "/api/sso.finish", origin: own, body: "{}"}
	for i := 0; !strings.Contains(flood.serve(handler, own).Body.String(), "too many requests"); i++ {
		if i > 10*startRate.Burst {
			t.Fatal("anonymous requests are not limited")
		}
	}
	check("login link", probe{method: http.MethodPost, path: "/api/login", origin: own}, http.StatusNotFound)
	check("other site", probe{method: http.MethodPost, path: logins.PasswordPath, origin: "https://example.test"}, http.StatusForbidden)
	check("redirect", probe{method: http.MethodGet, path: CallbackPath + "?code=x", origin: "null"}, http.StatusOK)
	check("health check by address", probe{method: http.MethodGet, path: HealthPath, host: "192.0.2.1"}, http.StatusOK)
	check("haproxy's default health check", probe{method: http.MethodOptions, path: "/", host: "192.0.2.1"}, http.StatusOK)
	check("session of another console", probe{method: http.MethodPost, path: "/api/status", origin: own, token: "OTHER123." + token}, http.StatusConflict)
	check("other name of the certificate", probe{method: http.MethodGet, path: "/hosts", host: "a.example.test"}, http.StatusFound)
}

func (c *team) testFailedLogins(t *testing.T) {
	expect := func(route string, req fields, want string) {
		t.Helper()
		if status, body := c.post(t, "", route, req); status != http.StatusUnprocessableEntity || !strings.Contains(body, want) {
			t.Errorf("%s: status %d: %s; want %q", route, status, body, want)
		}
	}
	first, second := c.authorize(t, "alice", "web-team"), c.authorize(t, "alice", "web-team")
	expect("sso.finish", fields{"Handle": second["Handle"], "Query": first["Query"]}, "belongs to another login")
	expect("sso.finish", fields{"Handle": "1" + first["Handle"].(string), "Query": first["Query"]}, "belongs to another login")
	expect("sso.finish", fields{"Handle": first["Handle"].(string)[1:], "Query": first["Query"]}, "took too long")
	succeed[sessionToken](t, c, "", "sso.finish", first)
	expect("sso.finish", first, "invalid_grant")
	expect("sso.finish", c.authorize(t, "carol", "staff"), `"Kind":"denied"`)
	for _, want := range []bool{false, true} {
		started := succeed[startedAttempt](t, c, "", "sso.start", fields{"Provider": "corp", "Reauthenticate": want})
		if strings.Contains(started.URL, "prompt=login") != want {
			t.Errorf("with Reauthenticate %t: %s", want, started.URL)
		}
	}
	expect("sso.password", fields{"Provider": "corp", "User": "alice", "Password": "x"}, "does not support this kind of login")
	c.down.Store(true)
	expect("sso.start", fields{"Provider": "corp"}, `"the console cannot reach the fleet's voters"`)
	c.down.Store(false)

	cli := probe{method: http.MethodPost, path: logins.PasswordPath, body: `{"Fleet":"` + strings.Repeat("0", 32) + `"}`}
	if _, body, _ := cli.send(t, c.Server); !strings.Contains(body, "belongs to another fleet") {
		t.Errorf("password for another fleet: %s", body)
	}
	for _, want := range []string{`logged in: source 127.0.0.1, provider corp, user "alice", as alice@corp with roles web until `, "login failed: source 127.0.0.1, provider corp: ", "the network is down"} {
		if !strings.Contains(c.log.String(), want) {
			t.Errorf("the log lacks %q:\n%s", want, &c.log)
		}
	}
}

// requestAbout returns a route's request with each field that can name an object set to a value.
func requestAbout(r Route, host, id, name string) fields {
	req := fields{}
	values := fields{
		"Host": host, "Node": host, "ID": id, "Run": id, "Again": id, "Name": name, "Stream": "stdout", "Limit": 100,
		"SQL": "select * from nodes", "Selection": selection{Node: host}, "Hosts": selection{Node: host},
	}
	for _, f := range reflect.VisibleFields(r.Request) {
		if v, ok := values[f.Name]; ok {
			req[f.Name] = v
		}
	}
	return req
}

func (c *team) testIsolation(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("the commands need sh")
	}
	type member struct {
		token, host, hostID, command, session, parameter, secret string
		terminal                                                 *websocket.Conn
	}
	typeInto := func(m *member, word string) {
		t.Helper()
		testcheck.NoError(t, m.terminal.Write(t.Context(), websocket.MessageBinary, []byte("unset HISTFILE; echo "+word+"$((1+1))\n")))
		readUntil(t, m.terminal, word+"2")
	}
	join := func(user, role, host string) *member {
		m := &member{token: c.logIn(t, user, role+"-team"), host: host, hostID: c.hostIDs[role], parameter: "/" + role + "/setting", secret: "only-for-" + role}
		m.terminal = c.open(t, m.token, "terminal", terminalRequest{Host: host, Reason: m.secret, Columns: 80, Rows: 24})
		form := runForm{Hosts: &selection{Node: host}, Script: "echo " + m.secret}
		form.Fingerprint = succeed[struct{ Fingerprint string }](t, c, m.token, "run.preview", form).Fingerprint
		m.command = succeed[string](t, c, m.token, "run.send", form)
		succeed[any](t, c, m.token, "parameters.put", fields{"Name": m.parameter, "Type": "String", "Value": m.secret})
		readUntil(t, c.open(t, m.token, "commands.watch", fields{"ID": m.command}), m.secret)
		_, m.session, _ = strings.Cut(readUntil(t, m.terminal, `"Opened"`), `"ID":"`)
		m.session, _, _ = strings.Cut(m.session, `"`)
		return m
	}
	alice, bob := join("alice", "web", "node02"), join("bob", "db", "node03")

	// Alice fills her caches, and shows that these requests do return her data.
	routes := map[string]Route{}
	for _, r := range Routes() {
		routes[r.Name] = r
	}
	for _, own := range []struct{ route, id, want string }{
		{"hosts.search", "", alice.hostID}, {"selection.choices", "", alice.host}, {"commands.get", alice.command, alice.secret},
		{"commands.output", alice.command, alice.secret}, {"sessions.list", "", alice.session}, {"parameters.describe", "", alice.secret},
	} {
		if _, body := c.post(t, alice.token, own.route, requestAbout(routes[own.route], alice.host, own.id, alice.parameter)); !strings.Contains(body, own.want) {
			t.Errorf("%s does not show alice %s: %s", own.route, own.want, body)
		}
	}

	// Bob calls every route with Alice's objects, and with empty values. A response may mention
	// her objects only by echoing his request.
	for _, r := range Routes() {
		asked := map[string]bool{}
		for _, req := range []fields{
			requestAbout(r, "", "00000000", ""), requestAbout(r, alice.host, alice.command, alice.parameter),
			requestAbout(r, alice.hostID, alice.session, alice.parameter), requestAbout(r, alice.hostID, alice.hostID, alice.parameter),
		} {
			sent := fmt.Sprint(req)
			if asked[sent] {
				continue
			}
			asked[sent] = true
			var answer string
			if r.IsStream() {
				answer = readUntil(t, c.open(t, bob.token, r.Name, req), "")
			} else {
				_, answer = c.post(t, bob.token, r.Name, req)
			}
			if strings.Contains(answer, "invalid request:") || strings.Contains(answer, `"Kind":"throttled"`) || strings.Contains(answer, `"Kind":"logged out"`) {
				t.Errorf("%s %s was not tried: %s", r.Name, sent, answer)
			}
			for _, private := range []string{alice.host, alice.hostID, alice.command, alice.session, alice.parameter, alice.secret, "alice@corp", `"Opened"`} {
				if strings.Contains(answer, private) && !strings.Contains(sent, private) {
					t.Errorf("%s %s shows bob %s: %s", r.Name, sent, private, answer)
				}
			}
		}
	}
	typeInto(alice, "unharmed")

	// An empty ID must not match Alice's only session or command as a prefix.
	for _, r := range Routes() {
		if _, ok := r.Request.FieldByName("ID"); ok && !r.IsStream() {
			if _, body := c.post(t, alice.token, r.Name, fields{"ID": ""}); !strings.Contains(body, "an ID is required") {
				t.Errorf("%s accepts an empty ID: %s", r.Name, body)
			}
		}
	}
	if id, err := run.Find(t.Context(), c.admin, "", run.Sessions); !errors.As(err, new(*operator.UsageError)) {
		t.Errorf("an empty prefix finds %q: %v", id, err)
	}

	succeed[none](t, c, alice.token, "logout", none{})
	readUntil(t, alice.terminal, `"Kind":"logged out"`)
	typeInto(bob, "open")

	testcheck.NoError(t, access.RevokeLease(t.Context(), c.admin, "bob@corp", func(string) {}))
	if status, body := c.post(t, bob.token, "status", none{}); status != http.StatusUnauthorized || !strings.Contains(body, string(endedRejected)) {
		t.Errorf("after the revocation: status %d: %s", status, body)
	}
	readUntil(t, bob.terminal, string(endedRejected))
	for _, m := range []*member{alice, bob} { // the hosts report that the shells have ended
		watch := fleet.WatchCommandRequest{CommandId: fleet.CommandID(m.session)}
		testcheck.NoError(t, run.Wait(t.Context(), c.admin, watch, time.Minute, func(*fleet.InvocationEvent) error { return nil }))
	}
}

func TestSessionsOfPeopleEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := startLogins(time.Hour, nil)
		defer l.close()
		add := func(name string, lifetime time.Duration) (*session, error) {
			time.Sleep(time.Millisecond)
			_, s, err := l.add(&person{name: fleet.OperatorName(name), until: time.Now().Add(lifetime)})
			return s, err
		}
		expect := func(s *session, want ending) {
			t.Helper()
			if got := l.whyEnded(s.key); s.ctx.Err() == nil || got != want {
				t.Errorf("the session has %v and %q, want %q", s.ctx.Err(), got, want)
			}
		}
		used, _ := add("alice", 8*time.Hour)
		unused, _ := add("alice", 8*time.Hour)
		time.Sleep(time.Second)
		l.touch(used)
		for range maxPersonSessions - 1 {
			add("alice", 8*time.Hour)
		}
		expect(unused, endedReplaced)
		brief, _ := add("bob", time.Minute)
		for i := range maxSessions - maxPersonSessions - 1 {
			add(fmt.Sprint(i), time.Minute)
		}
		if _, err := add("late", time.Hour); fleet.KindOf(err) != fleet.Throttled || used.ctx.Err() != nil {
			t.Errorf("a full console: %v; the session in use: %v", err, used.ctx.Err())
		}
		time.Sleep(time.Minute + 2*checkEvery)
		expect(brief, endedExpired)
		time.Sleep(time.Hour)
		expect(used, endedIdle)
		if _, err := add("late", time.Hour); err != nil {
			t.Errorf("a shared console must not stop when it is idle: %v", err)
		}
	})
}

func FuzzParseURL(f *testing.F) {
	for text, want := range map[string]string{
		" HTTPS://Fleet.Example.org:443/ ": "https://fleet.example.org", "fleet:08443": "https://fleet:8443", "https://[0:0::1]:443": "https://[::1]",
		"http://fleet": "", "https://fleet/console": "", "https://me@fleet": "", "https://fleet:0": "", "https://fleet?a": "", "https://bücher.test": "", "": "",
	} {
		if got, _ := ParseURL(text); got != want {
			f.Errorf("ParseURL(%q) = %q, want %q", text, got, want)
		}
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if once, err := ParseURL(text); err == nil {
			if twice, err := ParseURL(once); twice != once {
				t.Errorf("%q becomes %q, then %q (%v)", text, once, twice, err)
			}
		}
	})
}

// serve is like send, but calls the handler directly, with a different source address.
func (p probe) serve(handler http.Handler, base string) *httptest.ResponseRecorder {
	req := httptest.NewRequest(p.method, base+p.path, strings.NewReader(p.body))
	req.Host = cmp.Or(p.host, req.Host)
	if p.origin != "" {
		req.Header.Set("Origin", p.origin)
	}
	req.Header.Set("Authorization", "Bearer "+p.token)
	recorder := httptest.NewRecorder()
	handler.ServeHTTP(recorder, req)
	return recorder
}
