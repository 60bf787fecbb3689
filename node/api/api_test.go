package api

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"fleet/node/api/apicall"
	"fleet/node/api/client"
	"fleet/node/api/localapi"
	"fleet/node/api/respond"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/lib/wire"
	"fleet/node/ssm"
	"fleet/node/transport"
	"fleet/node/trust/ops"
	"fleet/raftfsm/state"
)

// routes is the route table, for the tests that must cover every operation.
var routes = NewServer(Config{Logger: discard()}).routes()

func TestEveryRouteHasAPermission(t *testing.T) {
	served := map[string]bool{}
	for _, r := range routes {
		if served[r.name] {
			t.Errorf("%s is served twice", r.name)
		}
		served[r.name] = true
		op, ok := ops.Lookup(r.name)
		if !ok || op.Permission == "" {
			t.Errorf("%s has no permission in authz", r.name)
		}
		if op.Class == ops.Local {
			t.Errorf("%s belongs on the local socket", r.name)
		}
		if r.serve == nil {
			t.Errorf("%s has no handler", r.name)
		}
	}
	for _, name := range localapi.StatusOperations() {
		served[name] = true
		if op, ok := ops.Lookup(name); !ok || op.Class != ops.Local {
			t.Errorf("%s is served locally but is not a local operation", name)
		}
	}
	for _, op := range ops.All {
		if !served[op.Name] {
			t.Errorf("%s has no handler", op.Name)
		}
	}
}

// Every operation of class ops.Signed is rejected without a proof.
func TestSignedOperationsNeedAProof(t *testing.T) {
	f := newFixture(t)
	for _, op := range ops.All {
		if op.Class != ops.Signed {
			continue
		}
		status, body := f.post(op.Name, `{}`, nil)
		if status != http.StatusUnauthorized || !strings.Contains(body, "requires a proof") {
			t.Errorf("%s without a proof: %d %s", op.Name, status, body)
		}
	}
}

// post sends a raw request over an authenticated connection, bypassing the client.
func (f *fixture) post(operation, body string, header http.Header) (int, string) {
	f.t.Helper()
	conn := f.dial()
	if w := f.greet(conn, f.proof(conn, nil)); !w.OK {
		f.t.Fatalf("refused: %s", w.Message)
	}
	c := &http.Client{Transport: &http.Transport{
		DialContext: func(context.Context, string, string) (net.Conn, error) { return conn, nil }, DisableKeepAlives: true,
	}}
	req, err := http.NewRequestWithContext(f.t.Context(), http.MethodPost, "http://fleet/v1/"+operation, strings.NewReader(body))
	testcheck.NoError(f.t, err)
	for k, v := range header {
		req.Header[k] = v
	}
	res, err := c.Do(req)
	testcheck.NoError(f.t, err)
	defer res.Body.Close()
	var b bytes.Buffer
	if _, err := b.ReadFrom(res.Body); err != nil {
		f.t.Fatal(err)
	}
	return res.StatusCode, b.String()
}

// proof returns a connection proof, modified by change.
func (f *fixture) proof(conn *transport.Conn, change func(*identity.Proof)) []byte {
	f.t.Helper()
	binding, err := client.Binding(conn.ConnectionState())
	testcheck.NoError(f.t, err)
	p := identity.Proof{
		Fleet: f.cred.Fleet, Operator: f.cred.Operator, Key: f.cred.Key.Public().ID(), Operation: identity.OperationConnect,
		Body: binding, NotAfter: f.clock().Add(client.ProofValid).UnixNano(),
	}
	if change != nil {
		change(&p)
	}
	return identity.SignProof(f.cred.Key, p)
}

func (f *fixture) greet(conn *transport.Conn, proof []byte) client.Welcome {
	f.t.Helper()
	testcheck.NoError(f.t, wire.WriteFrame(conn, proof))
	b, err := wire.ReadFrame(conn, client.MaxPreamble)
	testcheck.NoError(f.t, err)
	var w client.Welcome
	testcheck.NoError(f.t, wire.Unmarshal(b, &w))
	return w
}

func TestPreamble(t *testing.T) {
	f := newFixture(t)
	other := newKey(t)
	another := f.dial() // this connection's proof is replayed
	tests := []struct {
		name  string
		proof func(conn *transport.Conn) []byte
		kind  fleet.Kind
		want  string // part of the message
	}{
		{"right", func(c *transport.Conn) []byte { return f.proof(c, nil) }, 0, ""},
		{"wrong key", func(c *transport.Conn) []byte {
			p, err := identity.ParseProof(f.proof(c, nil))
			testcheck.NoError(t, err)
			return identity.SignProof(other, p.Proof) // claims the operator's key but is signed by another
		}, fleet.Unauthenticated, ""},
		{"unknown key", func(c *transport.Conn) []byte {
			p, err := identity.ParseProof(f.proof(c, nil))
			testcheck.NoError(t, err)
			p.Proof.Key = other.Public().ID()
			return identity.SignProof(other, p.Proof)
		}, fleet.Unauthenticated, "not known to the fleet"},
		{"unknown operator", func(c *transport.Conn) []byte {
			return f.proof(c, func(p *identity.Proof) { p.Operator = "mallory" })
		}, fleet.Unauthenticated, `"mallory" is not known`},
		{"another fleet", func(c *transport.Conn) []byte {
			return f.proof(c, func(p *identity.Proof) { p.Fleet = fleet.ID(strings.Repeat("0", 32)) })
		}, fleet.Unauthenticated, "another fleet"},
		{"another operation", func(c *transport.Conn) []byte {
			return f.proof(c, func(p *identity.Proof) { p.Operation = "SendCommand" })
		}, fleet.Unauthenticated, "signed for SendCommand"},
		{"replay of another connection's", func(*transport.Conn) []byte { return f.proof(another, nil) }, fleet.Unauthenticated, ""},
		{"a clock an hour behind", func(c *transport.Conn) []byte {
			return f.proof(c, func(p *identity.Proof) { p.NotAfter -= int64(time.Hour) })
		}, fleet.Expired, "this machine's clock is 1h0m0s behind fleet time (2026-07-07 12:00:00 UTC): set the clock, then retry"},
		{"a clock an hour ahead", func(c *transport.Conn) []byte {
			return f.proof(c, func(p *identity.Proof) { p.NotAfter += int64(time.Hour) })
		}, fleet.Expired, "this machine's clock is 1h0m0s ahead of fleet time"},
		{"a clock four minutes behind", func(c *transport.Conn) []byte {
			return f.proof(c, func(p *identity.Proof) { p.NotAfter -= int64(4 * time.Minute) })
		}, 0, ""},
		{"no proof", func(*transport.Conn) []byte { return []byte("GET / HTTP/1.1") }, fleet.Invalid, ""},
		{"empty", func(*transport.Conn) []byte { return nil }, fleet.Invalid, ""},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			conn := f.dial()
			w := f.greet(conn, tt.proof(conn))
			if w.OK != (tt.kind == 0) || w.Kind != tt.kind || !strings.Contains(w.Message, tt.want) {
				t.Fatalf("got %+v, want kind %v and %q", w, tt.kind, tt.want)
			}
			if w.Time != epoch.UnixNano() {
				t.Errorf("time: got %d, want the fleet's, %d", w.Time, epoch.UnixNano())
			}
			if !w.OK {
				if _, err := conn.Read(make([]byte, 1)); err == nil {
					t.Error("the connection stays open")
				}
			}
		})
	}
}

func TestPreambleFrameIsBounded(t *testing.T) {
	f := newFixture(t)
	conn := f.dial()
	if _, err := conn.Write([]byte{0x7f, 0xff, 0xff, 0xff}); err != nil {
		t.Fatal(err)
	}
	if _, err := conn.Read(make([]byte, 1)); err == nil {
		t.Error("the server waited for a 2 GiB frame")
	}
}

// A host that just started may not know the operator yet, so it checks with the quorum before
// rejecting them.
func TestPreambleAsksTheQuorum(t *testing.T) {
	f := newFixture(t)
	_, err := f.open(func(c *identity.Credential, _ *client.Options) { c.Operator = "newcomer" })
	if fleet.KindOf(err) != fleet.Unauthenticated {
		t.Fatalf("got %v, want unauthenticated", err)
	}
	if f.stateWriter.reads == 0 {
		t.Error("the quorum was not asked")
	}
	f.stateWriter.set(func(c *fakeStateWriter) { c.readErr = fleet.Errorf(fleet.NoQuorum, "no quorum: 1 of 3 voters") })
	_, err = f.open(func(c *identity.Credential, _ *client.Options) { c.Operator = "newcomer" })
	if fleet.KindOf(err) != fleet.NoQuorum {
		t.Errorf("without a quorum: got %v, want no quorum", err)
	}
}

func TestClientReportsClockSkew(t *testing.T) {
	f := newFixture(t)
	_, err := f.open(func(_ *identity.Credential, o *client.Options) {
		o.Now = func() time.Time { return epoch.Add(-time.Hour) }
	})
	testcheck.Error(t, err, fleet.Expired, "clock is 1h0m0s behind fleet time")
	if fleet.HintOf(err) == "" {
		t.Error("no hint")
	}
}

func TestClientOfAnotherFleet(t *testing.T) {
	f := newFixture(t)
	root, _ := newRoot(t)
	_, err := f.open(func(c *identity.Credential, _ *client.Options) { c.Fleet = fleet.IDOf(root.Public()) })
	want := "belongs to another fleet (root fingerprint " + f.store.Fleet().Root.Fingerprint()
	testcheck.Error(t, err, fleet.Unauthenticated, want)
}

func TestClientListsErrorPerAddress(t *testing.T) {
	f := newFixture(t)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	testcheck.NoError(t, err)
	dead := l.Addr().String()
	testcheck.NoError(t, l.Close())
	_, err = f.open(func(_ *identity.Credential, o *client.Options) { o.Addresses = []string{dead, "127.0.0.1:1"} })
	if fleet.KindOf(err) != fleet.NoQuorum || !strings.Contains(err.Error(), dead) || !strings.Contains(err.Error(), "127.0.0.1:1:") {
		t.Errorf("got %v, want both addresses", err)
	}
	// One reachable address is enough, at any position in the list.
	c := f.client(func(_ *identity.Credential, o *client.Options) { o.Addresses = []string{dead, f.addr} })
	if err := c.Call(t.Context(), "DescribeNodes", nil, nil); err != nil {
		t.Error(err)
	}
	if c.Node() != f.self {
		t.Errorf("node: got %s, want %s", c.Node(), f.self)
	}
}

func TestErrorMapping(t *testing.T) {
	for kind := fleet.Other; kind <= fleet.Unknown; kind++ {
		if _, ok := respond.Status(kind); !ok {
			t.Errorf("%v has no status", kind)
		}
	}
	f := newFixture(t)
	tests := []struct {
		name   string
		err    error
		status int
		body   client.ErrorBody
	}{
		{"SSM's name", fleet.CodeErrorf(fleet.Invalid, "InvalidInstanceId", "no node mi-1").WithHint("fleet node ls"), 400,
			client.ErrorBody{Type: "InvalidInstanceId", Message: "no node mi-1", Hint: "fleet node ls", Kind: fleet.Invalid}},
		{"the kind's name", fleet.Errorf(fleet.Unknown, "lost"), 504, client.ErrorBody{Type: "UnknownOutcome", Message: "lost", Kind: fleet.Unknown}},
		{"denied", fleet.Errorf(fleet.Denied, "may not"), 403, client.ErrorBody{Type: "Denied", Message: "may not", Kind: fleet.Denied}},
		{"wrapped", fmt.Errorf("deep inside: %w", fleet.Errorf(fleet.Conflict, "exists")), 409,
			client.ErrorBody{Type: "Conflict", Message: "exists", Kind: fleet.Conflict}},
		{"ours", errInternal, 500, client.ErrorBody{Type: "Internal", Message: "internal error; see the host's log for details", Kind: fleet.Other}},
		{"ours beneath a public one", &fleet.Error{Kind: fleet.Unavailable, Message: "try another", Err: errInternal}, 503,
			client.ErrorBody{Type: "Unavailable", Message: "try another", Kind: fleet.Unavailable}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			f.stateWriter.set(func(c *fakeStateWriter) {
				c.mutate = func(string, []byte, []byte) ([]byte, error) { return nil, tt.err }
			})
			status, body := f.postSigned("SendCommand", `{}`)
			if status != tt.status {
				t.Errorf("status: got %d, want %d", status, tt.status)
			}
			var got client.ErrorBody
			if err := json.Unmarshal([]byte(body), &got); err != nil {
				t.Fatalf("body %s: %v", body, err)
			}
			if got != tt.body {
				t.Errorf("body: got %+v, want %+v", got, tt.body)
			}
			if strings.Contains(body, "/dev/sdb1") {
				t.Errorf("internal details leaked to the caller: %s", body)
			}
			// The client must parse the response back into the same error.
			back := client.ParseError(status, []byte(body))
			if back.Kind != tt.body.Kind || back.Message != tt.body.Message || back.Hint != tt.body.Hint {
				t.Errorf("parsed: got %+v", back)
			}
		})
	}
	if !strings.Contains(f.logged.String(), "/dev/sdb1") {
		t.Error("internal details are missing from the log")
	}
}

func (f *fixture) postSigned(operation, body string) (int, string) {
	f.t.Helper()
	proof := identity.SignProof(f.cred.Key, identity.Proof{
		Fleet: f.cred.Fleet, Operator: f.cred.Operator, Key: f.cred.Key.Public().ID(), Operation: operation,
		Body: fleet.Sum([]byte(body)), NotAfter: f.clock().Add(time.Minute).UnixNano(),
	})
	return f.post(operation, body, http.Header{client.ProofHeader: {encodeProof(proof)}})
}

// The signed bytes are forwarded unmodified.
func TestMutationIsForwardedUnmodified(t *testing.T) {
	f := newFixture(t)
	var got struct{ operation, body, proof string }
	f.stateWriter.set(func(c *fakeStateWriter) {
		c.mutate = func(operation string, body, proof []byte) ([]byte, error) {
			got.operation, got.body, got.proof = operation, string(body), string(proof)
			return []byte(`{"Command":{"CommandId":"x"}}`), nil
		}
	})
	body := "{ \"DocumentName\" :\t\"AWS-RunShellScript\" }"
	status, answer := f.postSigned("SendCommand", body)
	if status != 200 || answer != `{"Command":{"CommandId":"x"}}` {
		t.Fatalf("got %d %s", status, answer)
	}
	p, err := identity.ParseProof([]byte(got.proof))
	testcheck.NoError(t, err)
	if got.operation != "SendCommand" || got.body != body || p.Body != fleet.Sum([]byte(body)) {
		t.Errorf("control got %q", got)
	}
}

func TestMutationSignedByAnother(t *testing.T) {
	f := newFixture(t)
	proof := identity.SignProof(f.cred.Key, identity.Proof{Fleet: f.cred.Fleet, Operator: "another", Operation: "SendCommand", NotAfter: epoch.UnixNano()})
	status, body := f.post("SendCommand", `{}`, http.Header{client.ProofHeader: {encodeProof(proof)}})
	if status != 401 || !strings.Contains(body, "but the connection belongs to") {
		t.Errorf("got %d %s", status, body)
	}
}

// A retry carries the same proof, so that it is one request however often it
// arrives.
func TestClientRetriesWithTheSameProof(t *testing.T) {
	f := newFixture(t)
	var mu sync.Mutex
	var proofs []string
	f.stateWriter.set(func(c *fakeStateWriter) {
		c.mutate = func(_ string, _, proof []byte) ([]byte, error) {
			mu.Lock()
			defer mu.Unlock()
			proofs = append(proofs, string(proof))
			switch len(proofs) {
			case 1:
				return nil, fleet.Errorf(fleet.Unknown, "leadership was lost")
			case 2:
				return nil, fleet.Errorf(fleet.Unavailable, "stopping")
			}
			return []byte(`{"ActivationId":"a"}`), nil
		}
	})
	c := f.client()
	var result ssm.CreateActivationResult
	testcheck.NoError(t, c.Call(t.Context(), "CreateActivation", ssm.CreateActivationRequest{}, &result))
	if result.ActivationId != "a" || len(proofs) != 3 || proofs[0] != proofs[1] || proofs[1] != proofs[2] {
		t.Errorf("result %+v after %d tries, same proof: %v", result, len(proofs), proofs[0] == proofs[len(proofs)-1])
	}
	testcheck.NoError(t, c.Call(t.Context(), "CreateActivation", ssm.CreateActivationRequest{}, nil))
	if proofs[3] == proofs[2] {
		t.Error("another request has the same proof")
	}
}

func TestClientDoesNotRetryPermanentErrors(t *testing.T) {
	f := newFixture(t)
	tries := 0
	f.stateWriter.set(func(c *fakeStateWriter) {
		c.mutate = func(string, []byte, []byte) ([]byte, error) {
			tries++
			return nil, fleet.Errorf(fleet.Throttled, "the activation is spent")
		}
	})
	if err := f.client().Call(t.Context(), "DeleteActivation", nil, nil); fleet.KindOf(err) != fleet.Throttled || tries != 1 {
		t.Errorf("got %v after %d tries", err, tries)
	}
}

// A host that reports no quorum has already waited for one, so the client tries the others
// instead of retrying it.
func TestClientSkipsHostWithoutQuorum(t *testing.T) {
	cutOff := newFixture(t)
	reads := 0
	cutOff.stateWriter.set(func(c *fakeStateWriter) { c.readErr = fleet.Errorf(fleet.NoQuorum, "no quorum: 1 of 3 voters") })
	c := cutOff.client(func(_ *identity.Credential, o *client.Options) { o.Addresses = []string{cutOff.addr, "127.0.0.1:1"} })
	err := c.Call(t.Context(), "DescribeNodes", nil, nil)
	testcheck.Error(t, err, fleet.NoQuorum, "1 of 3 voters")
	cutOff.stateWriter.set(func(c *fakeStateWriter) { reads = c.reads })
	if reads != 1 {
		t.Errorf("the host was asked %d times, want once", reads)
	}
}

func TestClientLearnsWhereTheQuorumIs(t *testing.T) {
	f := newFixture(t)
	f.write(func(txn *state.Txn) { txn.PutNode(newNode(1, "host1", nil)) })
	if got := f.client().Quorum(); len(got) != 1 || got[0] != "10.0.0.1:7790" {
		t.Errorf("got %v", got)
	}
}

func TestClientGivesUpInTime(t *testing.T) {
	f := newFixture(t)
	f.stateWriter.set(func(c *fakeStateWriter) { c.readErr = fleet.Errorf(fleet.Unavailable, "this host is stopping") })
	c := f.client()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
	defer cancel()
	err := c.Call(ctx, "DescribeNodes", nil, nil)
	testcheck.Error(t, err, fleet.Unavailable, "is stopping")
}

func TestStaleReadsNeedNoQuorum(t *testing.T) {
	f := newFixture(t)
	f.stateWriter.set(func(c *fakeStateWriter) { c.readErr = fleet.Errorf(fleet.NoQuorum, "no quorum") })
	c := f.client(func(_ *identity.Credential, o *client.Options) { o.Stale = true })
	if err := c.Call(t.Context(), "DescribeNodes", nil, nil); err != nil {
		t.Error(err)
	}
}

// Revocation also applies to open connections.
func TestRevokedOperator(t *testing.T) {
	f := newFixture(t)
	c := f.client()
	testcheck.NoError(t, c.Call(t.Context(), "DescribeNodes", nil, nil))
	f.write(func(txn *state.Txn) {
		txn.PutOperator(&fleet.Operator{Name: f.cred.Operator, Keys: []fleet.PublicKey{newKey(t).Public()}, May: []string{"*"}})
	})
	if err := c.Call(t.Context(), "DescribeNodes", nil, nil); fleet.KindOf(err) != fleet.Unauthenticated {
		t.Errorf("after its key was replaced: got %v, want unauthenticated", err)
	}
}

func TestOperatorWithoutPermission(t *testing.T) {
	f := newFixture(t)
	f.write(func(txn *state.Txn) {
		o := *f.store.Operator(f.cred.Operator)
		o.May = []string{"SendCommand"}
		txn.PutOperator(&o)
	})
	c := f.client()
	if err := c.Call(t.Context(), "SendCommand", ssm.SendCommandRequest{}, nil); err != nil {
		t.Errorf("permitted operation: %v", err)
	}
	if err := c.Call(t.Context(), "CreateActivation", ssm.CreateActivationRequest{}, nil); fleet.KindOf(err) != fleet.Denied {
		t.Errorf("forbidden operation: got %v, want denied", err)
	}
}

// Successful and denied operations are logged with their operator at the default log level.
func TestOperationsAreLogged(t *testing.T) {
	f := newFixture(t)
	c := f.client()
	label := ssm.AddTagsToResourceRequest{ResourceType: ssm.ResourceManagedInstance, ResourceId: string(nodeID(7)), Tags: []ssm.Tag{{Key: "k", Value: "a value"}}}
	testcheck.NoError(t, c.Call(t.Context(), "AddTagsToResource", label, nil))
	f.write(func(txn *state.Txn) {
		o := *txn.Operator(f.cred.Operator)
		o.May = nil
		txn.PutOperator(&o)
	})
	for range 3 * refusalRate.Burst {
		if err := c.Call(t.Context(), "AddTagsToResource", label, nil); fleet.KindOf(err) != fleet.Denied {
			t.Fatalf("got %v, want denied", err)
		}
	}
	var done, refused int
	for line := range strings.Lines(f.logged.String()) {
		if !strings.Contains(line, "level=INFO") || !strings.Contains(line, "operation=AddTagsToResource") {
			continue
		}
		for _, want := range []string{"operator=" + string(f.cred.Operator), "target=" + string(nodeID(7)), "addr=127.0.0.1:"} {
			if !strings.Contains(line, want) {
				t.Errorf("no %q in %s", want, line)
			}
		}
		if strings.Contains(line, "a value") {
			t.Errorf("a request value leaked into %s", line)
		}
		if strings.Contains(line, "operation done") {
			done++
		} else {
			refused++
		}
	}
	if done != 1 || refused < refusalRate.Burst || refused > refusalRate.Burst+10 {
		t.Errorf("%d success lines, want 1; %d rejection lines, want %d", done, refused, refusalRate.Burst)
	}
}

// The log names a change's target for every request format.
func TestTargetOf(t *testing.T) {
	define, err := json.Marshal(fleet.DefineRequest{Items: []fleet.DefineItem{{Name: "/app/a"}, {Name: "/app/b"}}})
	testcheck.NoError(t, err)
	for _, tc := range []struct {
		request any
		want    string
	}{
		{fleet.SignedDefine{Request: define, Contents: [][]byte{[]byte("a value")}}, "/app/a /app/b"},
		{fleet.ChangeQuorumRequest{Candidates: []fleet.NewVoter{{InstanceId: "mi-1"}}, Remove: []fleet.NodeID{"mi-2"}}, "mi-1 mi-2"},
		{fleet.ScheduleBackupRequest{Name: "nightly", Remove: true}, "nightly"},
	} {
		body, err := json.Marshal(tc.request)
		testcheck.NoError(t, err)
		if got := apicall.TargetOf(body); got != tc.want {
			t.Errorf("%s: got %q, want %q", body, got, tc.want)
		}
	}
}

func TestBodies(t *testing.T) {
	f := newFixture(t)
	tests := []struct {
		name, operation, body string
		status                int
		want                  string
	}{
		{"empty object", "DescribeNodes", `{}`, 200, `{"Nodes":[]}`},
		{"unknown member", "DescribeNodes", `{"Nodez":[]}`, 400, `unknown key`},
		{"another case", "DescribeNodes", `{"nodes":[]}`, 400, `unknown key`},
		{"twice", "DescribeNodes", `{"Nodes":[],"Nodes":[]}`, 400, `occurs twice`},
		{"two values", "DescribeNodes", `{}{}`, 400, `after the value`},
		{"nothing", "DescribeNodes", ``, 400, `cannot parse the request`},
		{"wrong type", "DescribeNodes", `{"Nodes":"x"}`, 400, `cannot parse the request`},
		{"deep", "DescribeNodes", strings.Repeat("[", 100), 400, `nested deeper`},
		{"too large", "DescribeNodes", `{"NextToken":"` + strings.Repeat("x", maxBody) + `"}`, 413, `exceeds 1048576 bytes`},
		{"no such operation", "DropTables", `{}`, 404, `no operation at`},
		{"local one", "LocalStatus", `{}`, 404, `no operation at`},
		{"bad token", "DescribeNodes", `{"NextToken":"AAAA"}`, 400, `InvalidNextToken`},
		{"bad page", "DescribeNodes", `{"MaxResults":1001}`, 400, `ValidationException`},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			status, body := f.post(tt.operation, tt.body, nil)
			if status != tt.status || !strings.Contains(body, tt.want) {
				t.Errorf("got %d %.300s, want %d and %q", status, body, tt.status, tt.want)
			}
		})
	}
}

func TestOnlyPost(t *testing.T) {
	f := newFixture(t)
	conn := f.dial()
	if w := f.greet(conn, f.proof(conn, nil)); !w.OK {
		t.Fatal(w.Message)
	}
	if _, err := fmt.Fprint(conn, "GET /v1/DescribeNodes HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"); err != nil {
		t.Fatal(err)
	}
	var b bytes.Buffer
	if _, err := b.ReadFrom(conn); err != nil && b.Len() == 0 {
		t.Fatal(err)
	}
	if !strings.HasPrefix(b.String(), "HTTP/1.1 400") {
		t.Errorf("got %s", b.String())
	}
}

func TestPanicOfAHandler(t *testing.T) {
	f := newFixture(t)
	f.stateWriter.set(func(c *fakeStateWriter) {
		c.mutate = func(string, []byte, []byte) ([]byte, error) { panic("index out of range") }
	})
	status, body := f.postSigned("SendCommand", `{}`)
	if status != 500 || strings.Contains(body, "index") {
		t.Errorf("got %d %s", status, body)
	}
	if !strings.Contains(f.logged.String(), "index out of range") {
		t.Error("the panic is not in the log")
	}
	if status, _ := f.post("DescribeNodes", `{}`, nil); status != 200 {
		t.Errorf("the next request: %d", status)
	}
}

func TestTooManyConnections(t *testing.T) {
	const limit = 8
	f := newFixture(t, func(c *Config) { c.MaxConns = limit })
	var conns []*transport.Conn
	defer func() {
		for _, c := range conns {
			_ = c.Close()
		}
	}()
	// A single operator cannot use all connections, so add a second.
	second := f.cred
	second.Operator, second.Key = "second@host1", newKey(t)
	f.write(func(txn *state.Txn) {
		txn.PutOperator(&fleet.Operator{Name: second.Operator, Keys: []fleet.PublicKey{second.Key.Public()}, May: []string{"*"}})
	})
	creds := []identity.Credential{f.cred, second}
	refused := false
	for i := range 3 * limit {
		f.cred = creds[i%2]
		conn, err := transport.DialAPI(t.Context(), nil, f.addr, f.cred.Fleet, "", f.clock)
		if err != nil {
			refused = true
			break
		}
		conns = append(conns, conn)
		if err := wire.WriteFrame(conn, f.proof(conn, nil)); err != nil {
			refused = true
			break
		}
		if _, err := wire.ReadFrame(conn, client.MaxPreamble); err != nil {
			refused = true
			break
		}
	}
	if !refused {
		t.Fatalf("%d connections were accepted", len(conns))
	}
	if len(conns) <= limit { // the last one was refused
		t.Errorf("refused at %d connections", len(conns))
	}
	for _, c := range conns {
		_ = c.Close()
	}
	conns = nil
	deadline := time.Now().Add(5 * time.Second)
	for {
		c, err := f.open()
		if err == nil {
			c.Close()
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("connection slots were not released: %v", err)
		}
		time.Sleep(10 * time.Millisecond)
	}
}
