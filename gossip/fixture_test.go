package gossip

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/memnet"
	"fleet/node/lib/testcheck"
)

const testFleet = fleet.ID("00112233445566778899aabbccddeeff")

var testKeys = [][]byte{bytes.Repeat([]byte{7}, 32)}

// nodeID is the ID of the i-th test host.
func nodeID(i int) fleet.NodeID { return fleet.NodeID(fmt.Sprintf("mi-%017x", i)) }

func hostAddr(i int) netip.AddrPort {
	return netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, byte(i >> 8), byte(i)}), 7790)
}

// sim is a network with hosts 1 to n, whose records one issuing key signs.
type sim struct {
	t      testing.TB
	net    *memnet.Network
	issuer identity.PrivateKey

	unverified bool // skips the signature checks, which dominate the CPU time of large rings

	mu      sync.Mutex // guards the fields below
	trust   *identity.Trust
	records map[int][]byte
	seeds   []Seed
}

// newSim must be called inside synctest.
func newSim(t testing.TB) *sim {
	t.Helper()
	// memberlist does not wait for its goroutines and timers, and the simulated clock stops with
	// the test, so sleep until they finish.
	t.Cleanup(func() { time.Sleep(10 * time.Minute) }) // runs last
	return newRealTimeSim(t)
}

func newRealTimeSim(t testing.TB) *sim {
	s := &sim{t: t, net: memnet.New(1), issuer: identity.KeyFromSeed([32]byte{1}), records: make(map[int][]byte)}
	s.trust = &identity.Trust{Issuers: []identity.TrustIssuer{{Key: s.issuer.Public()}}}
	t.Cleanup(s.net.Close)
	return s
}

// record signs a record of host i; change may alter it first.
func (s *sim) record(i int, change func(*identity.NodeRecord)) []byte {
	s.t.Helper()
	r := identity.NodeRecord{
		Role: fleet.RoleAgent, Node: nodeID(i), Addr: hostAddr(i),
		Epoch: uint32(time.Now().Unix()), Expiry: uint32(time.Now().Add(30 * 24 * time.Hour).Unix()),
	}
	if change != nil {
		change(&r)
	}
	raw, err := identity.SignNodeRecord(s.issuer, r)
	testcheck.NoError(s.t, err)
	return raw
}

func (s *sim) verify(raw []byte) (identity.NodeRecord, error) {
	if s.unverified {
		return identity.ParseNodeRecord(raw)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return identity.VerifyNodeRecord(raw, s.trust, time.Now())
}

func (s *sim) host(i int) *memnet.Host { return s.net.Host(hostAddr(i).Addr().String()) }

func (s *sim) config(i int) Config {
	s.t.Helper()
	h := s.host(i)
	l, err := h.Listen("tcp", 7790)
	testcheck.NoError(s.t, err)
	p, err := h.ListenPacket(7790)
	testcheck.NoError(s.t, err)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.records[i] == nil {
		s.records[i] = s.record(i, nil)
	}
	return Config{
		Fleet: testFleet, Self: nodeID(i), Keys: testKeys,
		Record: func() []byte {
			s.mu.Lock()
			defer s.mu.Unlock()
			return s.records[i]
		},
		Verify: s.verify, Packet: p, Listener: l, Advertise: hostAddr(i),
		Dial: func(ctx context.Context, _ fleet.NodeID, addr string) (net.Conn, error) {
			return h.DialContext(ctx, "tcp", addr)
		},
		Logger: slog.New(slog.DiscardHandler),
	}
}

// start starts the ring of host i; change may alter its configuration first.
func (s *sim) start(i int, change func(*Config)) *Ring {
	s.t.Helper()
	cfg := s.config(i)
	if change != nil {
		change(&cfg)
	}
	r, err := New(cfg)
	testcheck.NoError(s.t, err)
	testcheck.NoError(s.t, r.Start())
	s.t.Cleanup(func() { _ = r.Close() })
	return r
}

// startWith starts only the memberlist of a ring, with changed settings.
func (s *sim) startWith(cfg Config, change func(*Ring, *memberlist.Config)) *Ring {
	s.t.Helper()
	r, err := New(cfg)
	testcheck.NoError(s.t, err)
	testcheck.NoError(s.t, r.loadRecordLocked())
	c := r.settings()
	change(r, c)
	r.list, err = memberlist.Create(c)
	testcheck.NoError(s.t, err)
	r.port.start()
	s.t.Cleanup(func() { _ = r.Close() })
	return r
}

func seedOf(i int) Seed { return Seed{Node: nodeID(i), Address: hostAddr(i).String()} }

// ring starts hosts 1 to n, each with a rejoin loop over all of them.
func (s *sim) ring(n int) []*Ring {
	s.t.Helper()
	for i := 1; i <= n; i++ {
		s.seeds = append(s.seeds, seedOf(i))
	}
	rings := make([]*Ring, n)
	for i := range rings {
		rings[i] = s.start(i+1, func(c *Config) { c.Seeds = func() []Seed { return s.seeds } })
	}
	return rings
}

// alive is how many members a ring sees alive.
func alive(r *Ring) int {
	n := 0
	for _, m := range r.Members() {
		if m.State == Alive {
			n++
		}
	}
	return n
}

func find(r *Ring, i int) (Member, bool) { return r.Member(nodeID(i)) }

// eventually waits in simulated time until ok returns true, and returns how long that took.
func eventually(t testing.TB, within time.Duration, what string, ok func() bool) time.Duration {
	t.Helper()
	start := time.Now()
	for time.Since(start) <= within {
		if ok() {
			return time.Since(start)
		}
		time.Sleep(50 * time.Millisecond)
	}
	t.Fatalf("%s: not within %s", what, within)
	return 0
}
