package hosts

import (
	"context"
	"crypto/tls"
	"io"
	"log/slog"
	"net"
	"slices"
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
	testcheck.NoError(f.T, err)
	return c, now
}

// TestQuorumRenew keeps a fleet offline until 50 days before its quorum certificates expire.
// Agent certificates must renew automatically, and one command must renew the voters'.
func TestQuorumRenew(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 3, 1)
		defer f.StopAll()
		use400DayCertificates(f, "n1", "n2", "n3")
		c, now := clientAfter(f, 350*sim.Day)
		defer c.Close()

		var candidates [][]byte
		for _, name := range []string{"n1", "n2", "n3"} {
			candidates = append(candidates, f.Candidate(c, name, false))
		}
		plan, err := voterplan.PlanRenewal(f.Trust(c), candidates, f.AgentKey)
		testcheck.NoError(t, err)
		file, root := f.RootKey()
		req, err := plan.Sign(root, file, now())
		testcheck.NoError(t, err)
		if req.Trust != nil {
			t.Error("the renewal signs a new trust.json, want only certificates")
		}
		f.ChangeQuorum(c, req)

		for _, name := range []string{"n1", "n2", "n3"} {
			if left := f.Nodes[name].Self.QuorumCert().Leaf.NotAfter.Sub(now()); left < 49*365*sim.Day {
				t.Errorf("the certificate of %s lasts another %s, want at least 49 years", name, left)
			}
			f.Crash(name)
			f.Start(name) // reload the certificates from disk
		}

		f.AwaitLeader()
		var q fleet.DescribeQuorumResult
		f.CallWith(c, "DescribeQuorum", fleet.DescribeQuorumRequest{}, &q)
		if len(q.Members) != 3 {
			t.Errorf("the quorum has the members %+v, want 3", q.Members)
		}
		for _, m := range q.Members {
			if m.Role != fleet.RoleNameVoter {
				t.Errorf("%s is %s after its restart, want a voter", m.Name, m.Role)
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

		// trust.json has three new keys, and three old ones that have an end.
		trust := f.Trust(c)
		current := map[fleet.PublicKey]bool{}
		for _, i := range trust.Issuers {
			current[i.Key] = i.Until == 0
		}
		if len(current) != 6 || current[old] {
			t.Errorf("the issuing keys are %+v, want 6, with an end for the one that issued n4's certificate", trust.Issuers)
		}
		f.Await(time.Minute, "the voters issue with their new keys", func() bool {
			return !slices.ContainsFunc([]string{"n1", "n2", "n3"}, func(name string) bool {
				return !current[f.Nodes[name].RaftMember().Issuer().Key.Public()]
			})
		})

		checkSuccesses(f, f.Send(c), 4, "right after the rotation")
		if f.Nodes["n4"].Credentials.IssuedBy() != old {
			t.Error("n4 renewed immediately; renewals must be spread over time")
		}
		c.Close()

		// Five days later, every host is due. After another three, the old keys have expired.
		c, now := clientAfter(f, 5*sim.Day)
		defer c.Close()
		f.Await(2*time.Hour, "every host has a certificate by a new key", func() bool {
			for name := range f.Hosts {
				if !current[f.Nodes[name].Credentials.IssuedBy()] {
					return false
				}
			}
			return true
		})
		if f.Trust(c).Issuer(old, now().Add(3*sim.Day)) {
			t.Error("the old key is still trusted after eight days, want it to end after a week")
		}
	})
}

// A host renews its certificate at once if the issuing key is not trusted, and never because of a key
// that is in use. After a key is retired, hosts renew at different times, well before it ends.
func TestIssuerDue(t *testing.T) {
	t.Parallel()
	now := time.Unix(1e9, 0)
	issuer := identity.KeyFromSeed([32]byte{1}).Public()
	trust := func(until int64) *identity.Trust {
		return &identity.Trust{Issuers: []identity.TrustIssuer{{Key: issuer, Until: until}}}
	}

	if hostcert.IssuerDue("mi-1", trust(0), issuer, now) {
		t.Error("renewal is due under a key that is in use, want it not due")
	}
	if !hostcert.IssuerDue("mi-1", &identity.Trust{}, issuer, now) {
		t.Error("renewal is not due although the issuing key is no longer trusted, want it due")
	}

	// Find the hours at which the first and the last of 200 hosts become due.
	end := now.Add(voterplan.IssuerOverlap)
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
	if first < sim.Day || last > 4*sim.Day+time.Hour || last-first < 2*sim.Day {
		t.Errorf("hosts renew from %s to %s after the key was retired, want a spread of at least 48h between 24h and 97h", first, last)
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

		// The operator eve connects from a machine of her own, so that her connections can be counted.
		key, err := identity.GenerateKey()
		testcheck.NoError(t, err)
		public := key.Public()
		f.CallWith(c, "CreateOperator", fleet.CreateOperatorRequest{Name: "eve", PublicKey: public[:], May: []string{"SendCommand"}}, nil)
		cred := f.Credential
		cred.Operator, cred.Key = "eve", key
		far := f.Net.Host("10.0.7.7")
		eve, err := client.Open(t.Context(), cred, client.Options{Dial: far.DialContext})
		testcheck.NoError(t, err)
		defer eve.Close()

		// n1 issued every host's certificate, so it is the worst case.
		f.Net.Host("10.0.6.6")
		th := newImpersonator(f, "n1")
		f.Crash("n1")
		f.AwaitLeader()
		to := map[string]fleet.NodeID{"n2": f.ID("n2"), "n3": f.ID("n3"), "n4": f.ID("n4")}
		th.hold(t, "Raft", transport.Raft, fleet.RoleQuorum, f.Address("n2"), fleet.RoleQuorum, to["n2"])
		th.hold(t, "the reverse connection", transport.Duplex, fleet.RoleAgent, f.Address("n2"), fleet.RoleQuorum, to["n2"])
		th.call(t, "calls of the quorum to a voter", fleet.RoleQuorum, f.Address("n2"), rpc.QuorumHost(to["n2"]))
		th.call(t, "calls of the quorum to a host", fleet.RoleQuorum, f.Address("n4"), rpc.Agent(to["n4"]))
		th.call(t, "calls of a host to a voter", fleet.RoleAgent, f.Address("n3"), rpc.QuorumHost(to["n3"]))
		th.call(t, "calls of a host to a host", fleet.RoleAgent, f.Address("n4"), rpc.Agent(to["n4"]))

		// eve watches a command that outlasts the test.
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
				t.Errorf("test setup: %s closed before the revocation, want it open", what)
			default:
			}
		}
		if connected() == 0 {
			t.Error("test setup: the operator's watch has no connection, want one")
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
				t.Errorf("%s is open 30 seconds after the revocation, want it closed", what)
			}
		}
		f.Await(30*time.Second-time.Since(revoked), "the dismissed operator has no connection", func() bool { return connected() == 0 })
		worst = max(worst, time.Since(revoked))
		stop()
		if err := <-watched; err == nil {
			t.Error("the watch of a revoked operator ended normally, want an error")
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
				t.Errorf("a call as %s to the %s identity of %s was answered, want it rejected", try.as, try.role, try.name)
			}
		}
		_, err = client.Open(t.Context(), cred, client.Options{Dial: f.OperatorHost.DialContext, Timeout: 10 * time.Second})
		if err == nil {
			t.Error("the revoked operator can still connect, want an error")
		}

		// The remaining hosts replace the certificates that n1 issued, and run commands.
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
		checkSuccesses(f, f.Send(c), 4, "without the stolen voter")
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
	testcheck.NoError(f.T, err)
	certs := map[string]tls.Certificate{}
	for _, id := range []string{enrollment.Agent, enrollment.Quorum} {
		loaded, err := dir.LoadIdentity(id)
		testcheck.NoError(f.T, err)
		certs[id] = loaded.TLS()
	}

	h := f.Net.Host("10.0.6.6")
	l, err := h.Listen("tcp", sim.Port)
	testcheck.NoError(f.T, err)
	p, err := h.ListenPacket(sim.Port)
	testcheck.NoError(f.T, err)
	tr, err := transport.New(transport.Config{
		Fleet: info.Fleet, Listener: l, Packet: p, Dial: h.DialContext, Logger: slog.New(slog.DiscardHandler),
		Agent:  func() *tls.Certificate { c := certs[enrollment.Agent]; return &c },
		Quorum: func() *tls.Certificate { c := certs[enrollment.Quorum]; return &c },
	})
	testcheck.NoError(f.T, err)
	f.T.Cleanup(func() { _ = tr.Close() }) // the error is irrelevant during cleanup
	return &impersonator{transport: tr, held: map[string]*transport.Conn{}}
}

// hold opens a connection and keeps it.
func (th *impersonator) hold(t *testing.T, what string, p transport.Proto, as fleet.Role,
	addr string, role fleet.Role, node fleet.NodeID) {
	t.Helper()
	conn, err := th.transport.DialPeer(t.Context(), p, as, addr, role, node)
	if err != nil {
		t.Fatalf("opening %s returned %v, want a connection", what, err)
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

	// The trust.json is invalid, so an answer is one of two errors.
	_, err := rpc.MethodTrust.Call(t.Context(), c, to, &rpc.TrustRequest{Trust: []byte("{}")})
	if kind := fleet.KindOf(err); kind != fleet.Invalid && kind != fleet.Unauthenticated {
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

		// n3 is renewed while it is stopped, and n2 renews by itself when it starts.
		o := enrollment.RejoinOptions{DataDir: f.DataDir("n3"), Now: later, Dial: f.Hosts["n3"].DialContext}
		r, err := enrollment.RejoinHost(t.Context(), o)
		if err != nil || r.Node != ids["n3"] || r.NodeName != "n3" {
			t.Fatalf("rejoin returned %+v, %v; want n3 with the ID %s", r, err, ids["n3"])
		}
		for _, name := range []string{"n2", "n3"} {
			f.Start(name)
			f.AwaitReady(name)
			if id := f.Nodes[name].ID(); id != ids[name] {
				t.Errorf("%s has the ID %s, want still %s", name, id, ids[name])
			}
			leaf := f.Nodes[name].Self.AgentCert().Leaf
			if left := leaf.NotAfter.Sub(later()); left < 29*sim.Day {
				t.Errorf("the certificate of %s lasts another %s, want at least 29 days", name, left)
			}
		}

		// A key that never enrolled cannot rejoin, even with the data directory of a host.
		f.Crash("n3")
		stranger, err := identity.GenerateKey()
		testcheck.NoError(t, err)
		dir, info, err := enrollment.OpenDir(f.DataDir("n3"))
		testcheck.NoError(t, err)
		rejoiner := &enrollment.Rejoiner{Dir: dir, Info: info, Key: stranger, Now: later, Dial: f.Hosts["n3"].DialContext}
		_, _, err = rejoiner.Ask(t.Context(), []string{f.Address("n1")})
		testcheck.Error(t, err, fleet.NotFound, "is not enrolled in this fleet")
	})
}
