package node

import (
	"context"
	"crypto/tls"
	"io"
	"log/slog"
	"net"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/agent/hostcert"
	"fleet/node/api/client"
	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/node/protocol/voterplan"
	"fleet/node/ssm"
	"fleet/node/transport"
)

// later restarts the whole fleet after the given downtime, and returns a client with a matching clock.
func (b *simulation) later(off time.Duration) (*client.Client, func() time.Time) {
	b.t.Helper()
	for name := range b.hosts {
		if b.nodes[name] != nil {
			b.crash(name)
		}
		b.skew(name, off)
	}
	for name := range b.hosts {
		b.start(name)
	}
	for name := range b.hosts {
		b.ready(name)
	}
	b.awaitLeader("")
	now := func() time.Time { return time.Now().Add(off) }
	c, err := client.Open(b.t.Context(), b.cred, client.Options{Dial: b.host.DialContext, Now: now})
	if err != nil {
		b.t.Fatal(err)
	}
	return c, now
}

// TestQuorumRenew keeps a fleet offline until 50 days before its quorum certificates expire.
// Agent certificates must renew automatically, status must name the affected voters, and one
// command must renew them.
func TestQuorumRenew(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newSimulation(t, 3, 1)
		defer b.stopAll()
		b.use400DayCertificates("n1", "n2", "n3")
		c, now := b.later(350 * 24 * time.Hour)
		defer c.Close()
		warned := func() (names []string) {
			var s fleet.GetStatusResult
			b.mustCall(c, "GetStatus", fleet.GetStatusRequest{}, &s)
			for _, w := range s.Warnings {
				if w.Code == "QuorumCertificateExpiring" {
					names = append(names, strings.Fields(w.Message)[4])
				}
			}
			slices.Sort(names)
			return names
		}
		if names := warned(); !slices.Equal(names, []string{"n1", "n2", "n3"}) {
			t.Errorf("status warns of the certificates of %v", names)
		}
		var candidates [][]byte
		for _, name := range []string{"n1", "n2", "n3"} {
			candidates = append(candidates, b.candidate(c, name, false))
		}
		plan, err := voterplan.PlanRenewal(b.trust(c), candidates, b.keyOf)
		if err != nil {
			t.Fatal(err)
		}
		file, root := b.rootKey()
		req, err := plan.Sign(root, file, now())
		if err != nil {
			t.Fatal(err)
		}
		if req.Trust != nil {
			t.Error("a renewal signs a trust.json")
		}
		b.mustChange(c, req)
		if names := warned(); len(names) > 0 {
			t.Errorf("after the renewal status warns of %v", names)
		}
		for _, name := range []string{"n1", "n2", "n3"} {
			if left := b.nodes[name].self.QuorumCert().Leaf.NotAfter.Sub(now()); left < 49*365*oneDay {
				t.Errorf("the certificate of %s lasts another %s", name, left)
			}
			b.crash(name)
			b.start(name) // reload the certificates from disk
		}
		b.awaitLeader("")
		var q fleet.DescribeQuorumResult
		b.mustCall(c, "DescribeQuorum", fleet.DescribeQuorumRequest{}, &q)
		for _, m := range q.Members {
			if m.Role != fleet.RoleNameVoter {
				t.Errorf("%s is %s", m.Name, m.Role)
			}
		}
	})
}

// TestCARotate rotates the voters' issuing keys. Existing certificates stay valid, every host
// renews in time, and then the old keys expire.
func TestCARotate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newSimulation(t, 3, 1)
		defer b.stopAll()
		c := b.client()
		old := b.nodes["n4"].credentials.IssuedBy()
		var candidates [][]byte
		for _, name := range []string{"n1", "n2", "n3"} {
			candidates = append(candidates, b.candidate(c, name, true))
		}
		b.mustChange(c, b.sign(voterplan.PlanRotation(b.trust(c), candidates, b.keyOf, time.Now())))
		trust := b.trust(c)
		current := map[fleet.PublicKey]bool{}
		for _, i := range trust.Issuers {
			current[i.Key] = i.Until == 0
		}
		if len(current) != 6 || current[old] {
			t.Errorf("issuing keys after the rotation: %+v", trust.Issuers)
		}
		b.wait(time.Minute, "the voters issue with their new keys", func() bool {
			return !slices.ContainsFunc([]string{"n1", "n2", "n3"}, func(name string) bool {
				return !current[b.nodes[name].raftMember().Issuer().Key.Public()]
			})
		})
		id := b.mustSend(c)
		if counts := b.checkInvariants(id); counts[fleet.Success] != 4 {
			t.Errorf("right after the rotation: %v", counts)
		}
		if b.nodes["n4"].credentials.IssuedBy() != old {
			t.Error("n4 renewed immediately; renewals must be spread over time")
		}
		c.Close()

		c, now := b.later(5 * 24 * time.Hour)
		defer c.Close()
		b.wait(2*time.Hour, "every host has a certificate by a new key", func() bool {
			for name := range b.hosts {
				if !current[b.nodes[name].credentials.IssuedBy()] {
					return false
				}
			}
			return true
		})
		if b.trust(c).Issuer(old, now().Add(3*24*time.Hour)) {
			t.Error("the old key is still trusted after a week")
		}
	})
}

func TestIssuerDue(t *testing.T) {
	t.Parallel()
	now := time.Unix(1e9, 0)
	issuer := identity.KeyFromSeed([32]byte{1}).Public()
	trust := func(until int64) *identity.Trust {
		return &identity.Trust{Issuers: []identity.TrustIssuer{{Key: issuer, Until: until}}}
	}
	end := now.Add(voterplan.IssuerOverlap)
	if hostcert.IssuerDue("mi-1", trust(0), issuer, now) {
		t.Error("due under a key that is in use")
	}
	if !hostcert.IssuerDue("mi-1", &identity.Trust{}, issuer, now) {
		t.Error("renewal is not due although the issuing key is no longer trusted")
	}
	var first, last time.Duration
	for n := range 200 {
		id := fleet.NodeIDOf(identity.KeyFromSeed([32]byte{2, byte(n)}).Public())
		at := time.Duration(0)
		for at < voterplan.IssuerOverlap && !hostcert.IssuerDue(id, trust(end.UnixNano()), issuer, now.Add(at)) {
			at += time.Hour
		}
		if n == 0 || at < first {
			first = at
		}
		last = max(last, at)
	}
	if first < 24*time.Hour || last > 4*24*time.Hour+time.Hour || last-first < 48*time.Hour {
		t.Errorf("hosts renew from %s to %s after the key was retired", first, last)
	}
}

// TestRevocation revokes a compromised voter, whose keys an attacker uses to hold every kind
// of connection open, and an operator who is watching a command. All their connections must
// close within 30 seconds and new ones must fail. Hosts with certificates from that voter must
// renew automatically.
func TestRevocation(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newSimulation(t, 3, 2)
		defer b.stopAll()
		c := b.client()
		defer c.Close()
		key, err := identity.GenerateKey()
		if err != nil {
			t.Fatal(err)
		}
		public := key.Public()
		b.mustCall(c, "CreateOperator", fleet.CreateOperatorRequest{Name: "eve", PublicKey: public[:], May: []string{"SendCommand"}}, nil)
		cred := b.cred
		cred.Operator, cred.Key = "eve", key
		far := b.net.Host("10.0.7.7")
		eve, err := client.Open(t.Context(), cred, client.Options{Dial: far.DialContext})
		if err != nil {
			t.Fatal(err)
		}
		defer eve.Close()

		// n1 issued every host's certificate, so it is the worst case.
		b.net.Host("10.0.6.6")
		th := b.thief("n1")
		b.crash("n1")
		b.awaitLeader("")
		to := map[string]fleet.NodeID{"n2": b.id("n2"), "n3": b.id("n3"), "n4": b.id("n4")}
		th.hold(t, "Raft", transport.Raft, fleet.RoleQuorum, b.addr("n2"), fleet.RoleQuorum, to["n2"])
		th.hold(t, "the reverse connection", transport.Reverse, fleet.RoleAgent, b.addr("n2"), fleet.RoleQuorum, to["n2"])
		th.call(t, "calls of the quorum to a voter", fleet.RoleQuorum, b.addr("n2"), rpc.QuorumHost(to["n2"]))
		th.call(t, "calls of the quorum to a host", fleet.RoleQuorum, b.addr("n4"), rpc.Agent(to["n4"]))
		th.call(t, "calls of a host to a voter", fleet.RoleAgent, b.addr("n3"), rpc.QuorumHost(to["n3"]))
		th.call(t, "calls of a host to a host", fleet.RoleAgent, b.addr("n4"), rpc.Agent(to["n4"]))
		b.mu.Lock()
		b.childDuration = time.Hour
		b.mu.Unlock()
		id := b.mustSend(eve)
		watching, stop := context.WithCancel(t.Context())
		defer stop()
		watched := make(chan error, 1)
		go func() {
			watched <- eve.Watch(watching, fleet.WatchCommandRequest{CommandId: id}, func(fleet.WatchEvent) error { return nil })
		}()
		connected := func() (n int) {
			for name := range b.nodes {
				for _, conn := range b.nodes[name].transport.Open() {
					if host, _, _ := net.SplitHostPort(conn.RemoteAddr().String()); conn.Proto == transport.API && host == "10.0.7.7" {
						n++
					}
				}
			}
			return n
		}
		time.Sleep(10 * time.Second)
		for what, conn := range th.held {
			select {
			case <-conn.Done():
				t.Errorf("test setup: %s closed before the revocation", what)
			default:
			}
		}
		if connected() == 0 {
			t.Error("test setup: the operator's watch has no connection")
		}

		b.mustChange(c, b.replaceVoter(c, "n1", "n5", true))
		b.mustCall(c, "DeregisterManagedInstance", ssm.DeregisterManagedInstanceRequest{InstanceId: string(b.id("n1"))}, nil)
		b.mustCall(c, "DeleteOperator", fleet.DeleteOperatorRequest{Name: "eve"}, nil)
		revoked := time.Now()
		worst := time.Duration(0)
		for what, conn := range th.held {
			select {
			case <-conn.Done():
				worst = max(worst, time.Since(revoked))
			case <-time.After(30*time.Second - time.Since(revoked)):
				t.Errorf("%s is open 30 seconds after it was revoked", what)
			}
		}
		b.wait(30*time.Second-time.Since(revoked), "the dismissed operator has no connection", func() bool { return connected() == 0 })
		worst = max(worst, time.Since(revoked))
		stop()
		if err := <-watched; err == nil {
			t.Error("the watch of a revoked operator ended without an error")
		}
		t.Logf("all connections closed %s after the last revocation", worst)
		// New connections must fail.
		for _, try := range []struct {
			as   fleet.Role
			name string
			role fleet.Role
		}{
			{fleet.RoleQuorum, "n2", fleet.RoleQuorum}, {fleet.RoleQuorum, "n4", fleet.RoleAgent},
			{fleet.RoleAgent, "n3", fleet.RoleQuorum}, {fleet.RoleAgent, "n4", fleet.RoleAgent},
		} {
			if err := th.ask(try.as, b.addr(try.name), rpc.Target{Node: to[try.name], Role: try.role}); err == nil {
				t.Errorf("a call as %s to the %s identity of %s was not rejected", try.as, try.role, try.name)
			}
		}
		if _, err := client.Open(t.Context(), cred, client.Options{Dial: b.host.DialContext, Timeout: 10 * time.Second}); err == nil {
			t.Error("the revoked operator can still connect")
		}
		delete(b.hosts, "n1")
		b.wait(2*time.Minute, "every host has a certificate that counts", func() bool {
			for name := range b.hosts {
				if n := b.nodes[name]; !n.self.Trust().Issuer(n.credentials.IssuedBy(), time.Now()) {
					return false
				}
			}
			return true
		})
		b.mu.Lock()
		b.childDuration = 0
		b.mu.Unlock()
		if id, err = b.send(c); err != nil {
			t.Fatal(err)
		}
		if counts := b.checkInvariants(id); counts[fleet.Success] != 4 {
			t.Errorf("the fleet without the stolen voter: %v", counts)
		}
	})
}

// impersonator uses a host's stolen keys from another machine.
type impersonator struct {
	transport *transport.Transport
	held      map[string]*transport.Conn
}

func (b *simulation) thief(name string) *impersonator {
	b.t.Helper()
	dir, info, err := enrollment.OpenDir(b.data(name))
	if err != nil {
		b.t.Fatal(err)
	}
	certs := map[string]tls.Certificate{}
	for _, id := range []string{enrollment.Agent, enrollment.Quorum} {
		loaded, err := dir.LoadIdentity(id)
		if err != nil {
			b.t.Fatal(err)
		}
		certs[id] = loaded.TLS()
	}
	h := b.net.Host("10.0.6.6")
	l, err := h.Listen("tcp", simulationPort)
	if err != nil {
		b.t.Fatal(err)
	}
	p, err := h.ListenPacket(simulationPort)
	if err != nil {
		b.t.Fatal(err)
	}
	tr, err := transport.New(transport.Config{
		Fleet: info.Fleet, Listener: l, Packet: p, Dial: h.DialContext, Logger: slog.New(slog.DiscardHandler),
		Agent:  func() *tls.Certificate { c := certs[enrollment.Agent]; return &c },
		Quorum: func() *tls.Certificate { c := certs[enrollment.Quorum]; return &c },
	})
	if err != nil {
		b.t.Fatal(err)
	}
	b.t.Cleanup(func() { _ = tr.Close() }) // the error is irrelevant during cleanup
	return &impersonator{transport: tr, held: map[string]*transport.Conn{}}
}

// hold opens a connection and keeps it.
func (th *impersonator) hold(t *testing.T, what string, p transport.Proto, as fleet.Role, addr string, role fleet.Role, node fleet.NodeID) {
	t.Helper()
	conn, err := th.transport.DialPeer(t.Context(), p, as, addr, role, node)
	if err != nil {
		t.Fatalf("%s: %v", what, err)
	}
	go func() {
		_, _ = io.Copy(io.Discard, conn) // until the other side ends it
		_ = conn.Close()
	}()
	th.held[what] = conn
}

// call opens an RPC connection, completes one call and keeps the connection open.
func (th *impersonator) call(t *testing.T, what string, as fleet.Role, addr string, to rpc.Target) {
	t.Helper()
	var conn *transport.Conn
	c := rpc.NewClient(func(ctx context.Context, node fleet.NodeID, role fleet.Role) (net.Conn, error) {
		var err error
		conn, err = th.transport.DialPeer(ctx, transport.RPC, as, addr, role, node)
		return conn, err
	})
	t.Cleanup(func() { _ = c.Close() })
	if _, err := rpc.MethodTrust.Call(t.Context(), c, to, &rpc.TrustRequest{Trust: []byte("{}")}); fleet.KindOf(err) != fleet.Invalid &&
		fleet.KindOf(err) != fleet.Unauthenticated {
		t.Fatalf("%s: %v; want that it is answered", what, err)
	}
	th.held[what] = conn
}

// ask makes one call, and returns an error only if there was no response.
func (th *impersonator) ask(as fleet.Role, addr string, to rpc.Target) error {
	c := rpc.NewClient(func(ctx context.Context, node fleet.NodeID, role fleet.Role) (net.Conn, error) {
		return th.transport.DialPeer(ctx, transport.RPC, as, addr, role, node)
	})
	defer c.Close() //nolint:errcheck // never fails
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	_, err := rpc.MethodTrust.Call(ctx, c, to, &rpc.TrustRequest{Trust: []byte("{}")})
	if kind := fleet.KindOf(err); kind == fleet.Unknown || kind == fleet.Unavailable {
		return err
	}
	return nil
}
