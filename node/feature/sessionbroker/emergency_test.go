package sessionbroker

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/hex"
	"errors"
	"log/slog"
	"net"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/feature/inventory"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/wire"
	"fleet/node/peer/rpc"
	"fleet/node/peer/rpc/rpctest"
	"fleet/node/protocol/sessionwire"
	"fleet/node/spec/association"
	"fleet/node/system/process"
	"fleet/node/transport"
)

type testHost struct {
	Host
	*world
	dir      string
	inFleet  context.Context
	listener net.Listener
	client   *rpc.Client
	voterIDs []fleet.NodeID
	policies []association.Recording
}

func (h *testHost) ID() fleet.NodeID                           { return h.host }
func (h *testHost) Name() string                               { return "web1" }
func (h *testHost) Key() identity.PrivateKey                   { return identity.KeyFromSeed([32]byte{1}) }
func (h *testHost) RootKey([]byte) (fleet.PublicKey, error)    { return h.root.Public(), nil }
func (h *testHost) File(name string) string                    { return filepath.Join(h.dir, name) }
func (h *testHost) InFleet() context.Context                   { return h.inFleet }
func (h *testHost) Listener(transport.Proto) net.Listener      { return h.listener }
func (h *testHost) Log(string) *slog.Logger                    { return slog.New(slog.DiscardHandler) }
func (h *testHost) Now() time.Time                             { return time.Now() }
func (h *testHost) RPC() *rpc.Client                           { return h.client }
func (h *testHost) AddCollector(inventory.Collector)           {}
func (h *testHost) RecordingPolicies() []association.Recording { return h.policies }
func (h *testHost) Voters() []fleet.NodeID                     { return h.voterIDs }

func (h *testHost) LookupUser(name string) (process.Account, error) {
	account, err := process.LookupUser(name)
	account.Home = h.dir
	return account, err
}

func (h *testHost) RunProcess(context.Context, process.Spec) (process.Exit, error) {
	return process.Exit{}, net.ErrClosed
}

func framed(v any) []byte {
	var b bytes.Buffer
	_ = wire.WriteFrame(&b, wire.MustMarshal(v)) // cannot fail
	return b.Bytes()
}

// Only the root key's signature for this host, account and connection opens a session.
// There are no voters, and all certificates have expired.
func TestEmergencyAuthorization(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		time.Sleep(2 * identity.AgentValidity)
		at := w.net.Host("10.0.0.1")
		tr := must(transport.New(transport.Config{
			Fleet: w.fleet, Listener: must(at.Listen("tcp", 7790)), Packet: must(at.ListenPacket(7790)),
			Agent: func() *tls.Certificate { return &w.cert }, Logger: slog.New(slog.DiscardHandler),
		}))
		inFleet, leave := context.WithCancel(t.Context())
		defer leave()
		p := NewPart(&testHost{world: w, dir: t.TempDir(), inFleet: inFleet, listener: tr.Listener(transport.Emergency)}, Policy{})
		var running sync.WaitGroup
		t.Cleanup(running.Wait)
		running.Go(func() { _ = tr.Run(t.Context()) })
		running.Go(func() { _ = p.runEmergency(t.Context()) })

		dial := func(id fleet.ID, node fleet.NodeID) (*transport.Conn, error) {
			return transport.DialEmergency(t.Context(), w.net.Host("10.0.0.9").DialContext, address, id, node)
		}
		try := func(name, refusal string, sign func(identity.Emergency) []byte) (signature []byte) {
			conn := must(dial(w.fleet, ""))
			defer conn.Close() //nolint:errcheck // the test is over
			signature = sign(identity.Emergency{Binding: [32]byte(must(sessionwire.Binding(conn.ConnectionState()))), Node: w.host, Account: "root"})
			must(conn.Write(framed(sessionwire.EmergencyRequest{Version: 1, Account: "root", Signature: signature})))
			var reply sessionwire.EmergencyReply
			if err := wire.ReadMessage(conn, sessionwire.MaxEmergencyFrame, &reply); err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			_, err := conn.Read(make([]byte, 1)) // the SSH banner
			if (err == nil) != (refusal == "") || !strings.Contains(reply.Refusal, refusal) {
				t.Errorf("%s: refusal %q, then %v; want refusal %q", name, reply.Refusal, err, refusal)
			}
			return signature
		}
		by := func(key identity.PrivateKey) func(identity.Emergency) []byte {
			return func(e identity.Emergency) []byte { return e.Sign(key) }
		}
		accepted := try("root key", "", by(w.root))
		other := w.trust.Voters[0].Node
		for name, sign := range map[string]func(identity.Emergency) []byte{
			"voter's quorum key":  by(w.voters[0]),
			"voter's issuing key": by(w.issuer),
			"no signature":        by(identity.PrivateKey{}),
			"replayed request":    func(identity.Emergency) []byte { return accepted },
			"another account":     func(e identity.Emergency) []byte { e.Account = "deploy"; return e.Sign(w.root) },
			"another host":        func(e identity.Emergency) []byte { e.Node = other; return e.Sign(w.root) },
		} {
			try(name, "not signed with the root key", sign)
		}
		if _, err := dial(w.fleet, other); fleet.KindOf(err) != fleet.Unauthenticated {
			t.Errorf("host with another ID: %v", err)
		}
		if _, err := dial(fleet.IDOf(w.issuer.Public()), ""); fleet.KindOf(err) != fleet.Unauthenticated {
			t.Errorf("host under another root key: %v", err)
		}
		leave()
		try("removed host", "left the fleet", by(w.root))
	})
}

func TestOnlyRevocationKills(t *testing.T) {
	const short = "voters are unavailable or out of space"
	denied := fleet.Errorf(fleet.Denied, "the certificate of mi-00000000000000009 is not for its enrolled key")
	revocation := fleet.Errorf(fleet.Denied, `operator "kim" was revoked`).Because(fleet.SessionRevoked)
	for name, c := range map[string]struct {
		answers [2]error
		killed  bool
		want    string
	}{
		"revoked":          {[2]error{denied, revocation}, true, ""},
		"one voter denies": {[2]error{denied, nil}, false, ""},
		"all voters deny":  {[2]error{denied, denied}, false, short},
		"lagging, expired": {[2]error{fleet.Errorf(fleet.NotFound, "no command"), fleet.Errorf(fleet.Expired, "certificate")}, false, short},
	} {
		network := &rpctest.Net{}
		h := &testHost{voterIDs: []fleet.NodeID{"mi-00000000000000001", "mi-00000000000000002"}}
		for i, id := range h.voterIDs {
			network.Serve(t, id, func(s *rpc.Server) {
				rpc.MethodRecord.Handle(s, rpc.IgnorePeer(func(context.Context, *rpc.RecordRequest) (*rpc.RecordResponse, error) {
					return &rpc.RecordResponse{}, c.answers[i]
				}))
			})
		}
		for range 8 { // each client asks the voters in a random order
			h.client = network.Client(t, identity.Peer{Role: fleet.RoleAgent, Node: "mi-00000000000000009"})
			killed, got := false, ""
			if err := NewPart(h, Policy{}).sendChunk(t.Context(), &rpc.RecordRequest{Command: identity.Emergency{}.ID()}, func(error) { killed = true }); err != nil {
				got = err.Error()
			}
			if killed != c.killed || got != c.want {
				t.Fatalf("%s: killed %v, error %q; want %v, %q", name, killed, got, c.killed, c.want)
			}
		}
	}
}

func TestRemovalEndsSessions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inFleet, leave := context.WithCancel(t.Context())
		ctx, end := NewPart(&testHost{inFleet: inFleet}, Policy{}).sessionContext(t.Context())
		defer end(nil)
		time.Sleep(time.Hour)
		leave()
		left := time.Now()
		if <-ctx.Done(); !errors.Is(context.Cause(ctx), errRemoved) || time.Since(left) != leaveGrace {
			t.Errorf("the session ended %s after the removal: %v", time.Since(left), context.Cause(ctx))
		}
	})
}

func TestSourceAndEventLimit(t *testing.T) {
	p := NewPart(&testHost{dir: t.TempDir()}, Policy{})
	toVoter, _ := net.Pipe()
	for source, want := range map[string]string{"192.0.2.7:5": "192.0.2.7:5", "[fe80::1%a b]:5": "[fe80::1]:5", "": "via pipe"} {
		r := p.recordLogin(relayed{toVoter, source}, Policy{}, rpc.SessionReport{Summary: fleet.SessionSummary{CommandId: identity.Emergency{}.ID()}})
		for range 20 {
			r.addEvent(strings.Repeat("x", 2000))
		}
		if s := r.report.Summary; s.Source != want || s.Validate() != nil || strings.Count(s.Events, "omitted") != 1 {
			t.Errorf("source %q, %d bytes of events; want %q and one note about omitted events", s.Source, len(s.Events), want)
		}
	}
}

var (
	goldenRoot    = identity.KeyFromSeed([32]byte{7})
	goldenGrant   = identity.Emergency{Binding: [32]byte{1}, Node: "mi-00000000000000001", Account: "root"}
	goldenRequest = framed(sessionwire.EmergencyRequest{Version: 1, Account: "root", Reason: "outage", Signature: goldenGrant.Sign(goldenRoot)})
)

func TestEmergencyFormat(t *testing.T) {
	const want = "05ed66d6-27c4-8e9e-8476-8c11dd266150 0000005884a17601a161a4726f6f74a172a66f7574616765a173c4407eb9a2725d7e302cdc7778f484c84544b51f71c91c101ef9428fe8ca8824f44b0fe4bd54aa006ae860b7a8d7e10bba77b4394bb85060bf333f3f8147f3109c05 0000001283a165a26e6fa16ea477656231a168c40101"
	got := string(goldenGrant.ID()) + " " + hex.EncodeToString(goldenRequest) + " " + hex.EncodeToString(framed(sessionwire.EmergencyReply{Refusal: "no", Name: "web1", HostKey: []byte{1}}))
	if got != want {
		t.Errorf("got %s\nwant %s", got, want)
	}
	signature := goldenGrant.Sign(goldenRoot)
	for name, b := range map[string][]byte{
		"truncated":   goldenRequest[:20],
		"version 2":   framed(sessionwire.EmergencyRequest{Version: 2, Account: "root", Reason: "", Signature: signature, Root: nil}),
		"long reason": framed(sessionwire.EmergencyRequest{Version: 1, Account: "root", Reason: strings.Repeat("x", fleet.MaxSessionReason+1), Signature: signature, Root: nil}),
	} {
		if _, err := verifyEmergency(bytes.NewReader(b), (&testHost{world: &world{root: goldenRoot}}).RootKey, goldenGrant.Node, goldenGrant.Binding); err == nil {
			t.Errorf("%s: accepted", name)
		}
	}
}

func FuzzHandshake(f *testing.F) {
	f.Add(goldenRequest)
	f.Add(framed(sessionwire.Hello{Key: goldenRoot.Public(), Signature: []byte{1}}))
	f.Add(framed(sessionwire.Welcome{Ticket: []byte{1}, HostKey: []byte{2}}))
	f.Fuzz(func(t *testing.T, b []byte) {
		for _, v := range []any{new(sessionwire.Hello), new(sessionwire.Welcome), new(sessionwire.EmergencyReply)} {
			_ = wire.ReadMessage(bytes.NewReader(b), sessionwire.MaxWelcome, v) // must not panic
		}
		report, err := verifyEmergency(bytes.NewReader(b), (&testHost{world: &world{root: goldenRoot}}).RootKey, goldenGrant.Node, goldenGrant.Binding)
		if err == nil && report.Summary.CommandId != goldenGrant.ID() {
			t.Errorf("accepted a session that was never signed: %+v", report.Summary)
		}
	})
}

func FuzzParseOrder(f *testing.F) {
	f.Add(goldenRoot.Public().Text(), "3600", "86400")
	f.Fuzz(func(t *testing.T, key, idle, whole string) {
		o, err := parseOrder(map[string]any{"clientKey": key, "idleTimeout": idle, "timeoutSeconds": whole})
		if err == nil && (o.Idle <= 0 || o.MaxDuration <= 0) {
			t.Errorf("a session without a time limit: %+v", o)
		}
	})
}
