package hosts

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
	"fleet/node/sim"
	"fleet/node/ssm"
	"fleet/node/transport"
)

// clientAfter restarts the whole fleet after the given downtime, and returns a client with a matching clock.
func clientAfter(f *sim.Fleet, off time.Duration) (*client.Client, func() time.Time) {
	f.T.Helper()
	for name := range f.Hosts {
		if f.Nodes[name] != nil {
			f.Crash(name)
		}
		f.SetSkew(name, off)
	}
	for name := range f.Hosts {
		f.Start(name)
	}
	for name := range f.Hosts {
		f.AwaitReady(name)
	}
	f.AwaitLeader()
	now := func() time.Time { return time.Now().Add(off) }
	c, err := client.Open(f.T.Context(), f.Credential, client.Options{Dial: f.OperatorHost.DialContext, Now: now})
	if err != nil {
		f.T.Fatal(err)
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
		f := sim.New(t, 3, 1)
		defer f.StopAll()
		use400DayCertificates(f, "n1", "n2", "n3")
		c, now := clientAfter(f, 350*24*time.Hour)
		defer c.Close()
		warned := func() (names []string) {
			var s fleet.GetStatusResult
			f.CallWith(c, "GetStatus", fleet.GetStatusRequest{}, &s)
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
			candidates = append(candidates, f.Candidate(c, name, false))
		}
		plan, err := voterplan.PlanRenewal(f.Trust(c), candidates, f.AgentKey)
		if err != nil {
			t.Fatal(err)
		}
		file, root := f.RootKey()
		req, err := plan.Sign(root, file, now())
		if err != nil {
			t.Fatal(err)
		}
		if req.Trust != nil {
			t.Error("a renewal signs a trust.json")
		}
		f.ChangeQuorum(c, req)
		if names := warned(); len(names) > 0 {
			t.Errorf("after the renewal status warns of %v", names)
		}
		for _, name := range []string{"n1", "n2", "n3"} {
			if left := f.Nodes[name].Self.QuorumCert().Leaf.NotAfter.Sub(now()); left < 49*365*sim.Day {
				t.Errorf("the certificate of %s lasts another %s", name, left)
			}
			f.Crash(name)
			f.Start(name) // reload the certificates from disk
		}
		f.AwaitLeader()
		var q fleet.DescribeQuorumResult
		f.CallWith(c, "DescribeQuorum", fleet.DescribeQuorumRequest{}, &q)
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
		f := sim.New(t, 3, 1)
		defer f.StopAll()
		c := f.Client()
		old := f.Nodes["n4"].Credentials.IssuedBy()
		var candidates [][]byte
		for _, name := range []string{"n1", "n2", "n3"} {
			candidates = append(candidates, f.Candidate(c, name, true))
		}
		f.ChangeQuorum(c, f.SignPlan(voterplan.PlanRotation(f.Trust(c), candidates, f.AgentKey, time.Now())))
		trust := f.Trust(c)
		current := map[fleet.PublicKey]bool{}
		for _, i := range trust.Issuers {
			current[i.Key] = i.Until == 0
		}
		if len(current) != 6 || current[old] {
			t.Errorf("issuing keys after the rotation: %+v", trust.Issuers)
		}
		f.Await(time.Minute, "the voters issue with their new keys", func() bool {
			return !slices.ContainsFunc([]string{"n1", "n2", "n3"}, func(name string) bool {
				return !current[f.Nodes[name].RaftMember().Issuer().Key.Public()]
			})
		})
		id := f.Send(c)
		if counts := f.CheckInvariants(id); counts[fleet.Success] != 4 {
			t.Errorf("right after the rotation: %v", counts)
		}
		if f.Nodes["n4"].Credentials.IssuedBy() != old {
			t.Error("n4 renewed immediately; renewals must be spread over time")
		}
		c.Close()

		c, now := clientAfter(f, 5*24*time.Hour)
		defer c.Close()
		f.Await(2*time.Hour, "every host has a certificate by a new key", func() bool {
			for name := range f.Hosts {
				if !current[f.Nodes[name].Credentials.IssuedBy()] {
					return false
				}
			}
			return true
		})
		if f.Trust(c).Issuer(old, now().Add(3*24*time.Hour)) {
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
		f := sim.New(t, 3, 2)
		defer f.StopAll()
		c := f.Client()
		defer c.Close()
		key, err := identity.GenerateKey()
		if err != nil {
			t.Fatal(err)
		}
		public := key.Public()
		f.CallWith(c, "CreateOperator", fleet.CreateOperatorRequest{Name: "eve", PublicKey: public[:], May: []string{"SendCommand"}}, nil)
		cred := f.Credential
		cred.Operator, cred.Key = "eve", key
		far := f.Net.Host("10.0.7.7")
		eve, err := client.Open(t.Context(), cred, client.Options{Dial: far.DialContext})
		if err != nil {
			t.Fatal(err)
		}
		defer eve.Close()

		// n1 issued every host's certificate, so it is the worst case.
		f.Net.Host("10.0.6.6")
		th := newImpersonator(f, "n1")
		f.Crash("n1")
		f.AwaitLeader()
		to := map[string]fleet.NodeID{"n2": f.ID("n2"), "n3": f.ID("n3"), "n4": f.ID("n4")}
		th.hold(t, "Raft", transport.Raft, fleet.RoleQuorum, f.Address("n2"), fleet.RoleQuorum, to["n2"])
		th.hold(t, "the reverse connection", transport.Reverse, fleet.RoleAgent, f.Address("n2"), fleet.RoleQuorum, to["n2"])
		th.call(t, "calls of the quorum to a voter", fleet.RoleQuorum, f.Address("n2"), rpc.QuorumHost(to["n2"]))
		th.call(t, "calls of the quorum to a host", fleet.RoleQuorum, f.Address("n4"), rpc.Agent(to["n4"]))
		th.call(t, "calls of a host to a voter", fleet.RoleAgent, f.Address("n3"), rpc.QuorumHost(to["n3"]))
		th.call(t, "calls of a host to a host", fleet.RoleAgent, f.Address("n4"), rpc.Agent(to["n4"]))
		f.SetRunTime(time.Hour)
		id := f.Send(eve)
		watching, stop := context.WithCancel(t.Context())
		defer stop()
		watched := make(chan error, 1)
		go func() {
			watched <- eve.Watch(watching, fleet.WatchCommandRequest{CommandId: id}, func(fleet.WatchEvent) error { return nil })
		}()
		connected := func() (n int) {
			for name := range f.Nodes {
				for _, conn := range f.Nodes[name].Transport.Open() {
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

		f.ChangeQuorum(c, f.PlanReplacement(c, "n1", "n5", true))
		f.CallWith(c, "DeregisterManagedInstance", ssm.DeregisterManagedInstanceRequest{InstanceId: string(f.ID("n1"))}, nil)
		f.CallWith(c, "DeleteOperator", fleet.DeleteOperatorRequest{Name: "eve"}, nil)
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
		f.Await(30*time.Second-time.Since(revoked), "the dismissed operator has no connection", func() bool { return connected() == 0 })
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
			if err := th.ask(try.as, f.Address(try.name), rpc.Target{Node: to[try.name], Role: try.role}); err == nil {
				t.Errorf("a call as %s to the %s identity of %s was not rejected", try.as, try.role, try.name)
			}
		}
		if _, err := client.Open(t.Context(), cred, client.Options{Dial: f.OperatorHost.DialContext, Timeout: 10 * time.Second}); err == nil {
			t.Error("the revoked operator can still connect")
		}
		delete(f.Hosts, "n1")
		f.Await(2*time.Minute, "every host has a certificate that counts", func() bool {
			for name := range f.Hosts {
				if n := f.Nodes[name]; !n.Self.Trust().Issuer(n.Credentials.IssuedBy(), time.Now()) {
					return false
				}
			}
			return true
		})
		f.SetRunTime(sim.RunTime)
		if id, err = f.TrySend(c); err != nil {
			t.Fatal(err)
		}
		if counts := f.CheckInvariants(id); counts[fleet.Success] != 4 {
			t.Errorf("the fleet without the stolen voter: %v", counts)
		}
	})
}

// impersonator uses a host's stolen keys from another machine.
type impersonator struct {
	transport *transport.Transport
	held      map[string]*transport.Conn
}

func newImpersonator(f *sim.Fleet, name string) *impersonator {
	f.T.Helper()
	dir, info, err := enrollment.OpenDir(f.DataDir(name))
	if err != nil {
		f.T.Fatal(err)
	}
	certs := map[string]tls.Certificate{}
	for _, id := range []string{enrollment.Agent, enrollment.Quorum} {
		loaded, err := dir.LoadIdentity(id)
		if err != nil {
			f.T.Fatal(err)
		}
		certs[id] = loaded.TLS()
	}
	h := f.Net.Host("10.0.6.6")
	l, err := h.Listen("tcp", sim.Port)
	if err != nil {
		f.T.Fatal(err)
	}
	p, err := h.ListenPacket(sim.Port)
	if err != nil {
		f.T.Fatal(err)
	}
	tr, err := transport.New(transport.Config{
		Fleet: info.Fleet, Listener: l, Packet: p, Dial: h.DialContext, Logger: slog.New(slog.DiscardHandler),
		Agent:  func() *tls.Certificate { c := certs[enrollment.Agent]; return &c },
		Quorum: func() *tls.Certificate { c := certs[enrollment.Quorum]; return &c },
	})
	if err != nil {
		f.T.Fatal(err)
	}
	f.T.Cleanup(func() { _ = tr.Close() }) // the error is irrelevant during cleanup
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

// TestRejoinAfterTwoMonths keeps hosts offline until their certificates expire. A running
// agent renews automatically, a stopped one is renewed with the CLI, and both keep their node
// IDs.
func TestRejoinAfterTwoMonths(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 1, 2)
		defer f.StopAll()
		ids := map[string]fleet.NodeID{}
		for _, name := range []string{"n2", "n3"} {
			ids[name] = f.Nodes[name].ID()
			f.Crash(name)
		}
		const off = 60 * 24 * time.Hour
		for name := range f.Hosts {
			f.SetSkew(name, off)
		}
		later := func() time.Time { return time.Now().Add(off) }

		r, err := enrollment.RejoinHost(t.Context(), enrollment.RejoinOptions{DataDir: f.DataDir("n3"), Now: later, Dial: f.Hosts["n3"].DialContext})
		if err != nil || r.Node != ids["n3"] || r.NodeName != "n3" {
			t.Fatalf("rejoin: %+v, %v", r, err)
		}
		for _, name := range []string{"n2", "n3"} {
			f.Start(name)
			f.AwaitReady(name)
			if id := f.Nodes[name].ID(); id != ids[name] {
				t.Errorf("%s is %s now, it was %s", name, id, ids[name])
			}
			leaf := f.Nodes[name].Self.AgentCert().Leaf
			if left := leaf.NotAfter.Sub(later()); left < 29*24*time.Hour {
				t.Errorf("%s has a certificate for another %s", name, left)
			}
		}
		// Try a host that never enrolled, and one that uses another host's key.
		f.Crash("n3")
		stranger, err := identity.GenerateKey()
		if err != nil {
			t.Fatal(err)
		}
		dir, info, err := enrollment.OpenDir(f.DataDir("n3"))
		if err != nil {
			t.Fatal(err)
		}
		_, _, err = (&enrollment.Rejoiner{Dir: dir, Info: info, Key: stranger, Now: later, Dial: f.Hosts["n3"].DialContext}).Ask(t.Context(), []string{f.Address("n1")})
		if fleet.KindOf(err) != fleet.NotFound || !strings.Contains(err.Error(), "is not enrolled in this fleet") {
			t.Errorf("rejoin of an unknown host: %v", err)
		}
	})
}
