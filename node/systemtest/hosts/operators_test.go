package node

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/memnet"
	"fleet/node/lib/testcheck"
	"fleet/node/protocol/voterplan"
)

// machine is an operator's machine, with the newest trust.json that it has seen.
type machine struct {
	b     *simulation
	trust []byte
	floor identity.TrustFloor // of its credential
}

// open connects to one host.
func (m *machine) open(name string) (*client.Client, error) {
	cred := m.b.cred
	cred.TrustFloor = m.floor
	return client.Open(m.b.t.Context(), cred, client.Options{
		Dial: m.b.host.DialContext, Now: m.b.clock(operators), Addresses: []string{m.b.addr(name)}, Stale: true, Timeout: 10 * time.Second,
		SeenTrust: m.trust, KeepTrust: func(_ fleet.PublicKey, t *identity.Trust) { m.trust, m.floor = t.Raw(), t.Floor() },
	})
}

// reads makes a read through one host, and returns the ID of the host that served it.
func (m *machine) reads(name string) fleet.NodeID {
	m.b.t.Helper()
	c, err := m.open(name)
	if err != nil {
		m.b.t.Fatalf("through %s: %v", name, err)
	}
	defer c.Close()
	if err := c.Call(m.b.t.Context(), "DescribeNodes", fleet.DescribeNodesRequest{Brief: true}, nil); err != nil {
		m.b.t.Fatalf("through %s: %v", name, err)
	}
	return c.Node()
}

// refused checks that this machine rejects a former voter, which a machine with no cached
// trust.json would accept.
func (m *machine) refused(name string) {
	m.b.t.Helper()
	if got := (&machine{b: m.b}).reads(name); got != m.b.id(name) {
		m.b.t.Errorf("test setup: %s does not impersonate a voter", name)
	}

	// A copy of the credential on another machine, such as a CI runner, has only the floor.
	const belowFloor = "is older than the trust floor"
	_, err := (&machine{b: m.b, floor: m.floor}).open(name)
	testcheck.Error(m.b.t, err, fleet.NoQuorum, belowFloor)

	guest := client.NewGuest(m.b.cred.Fleet, client.Options{
		Dial: m.b.host.DialContext, Now: m.b.clock(operators), Addresses: []string{m.b.addr(name)}, TrustFloor: m.floor,
	})
	_, err = guest.Providers(m.b.t.Context(), "")
	testcheck.Error(m.b.t, err, fleet.NoQuorum, belowFloor)

	// This comes last, because it tells the host about a newer epoch, which stops it.
	_, err = m.open(name)
	if want := "claims to be a voter, but is not one in trust.json version"; err == nil || fleet.KindOf(err) != fleet.NoQuorum || !strings.Contains(err.Error(), want) {
		m.b.t.Errorf("connecting to former voter %s: %v; want %q", name, err, want)
	}
	if hint := fleet.HintOf(err); !strings.Contains(hint, "--connect IP:PORT") {
		m.b.t.Errorf("the hint is %q", hint)
	}
}

// alone partitions the named hosts from all others; the operator can still reach them.
func (b *simulation) alone(names ...string) {
	var some, rest []*memnet.Host
	for name, h := range b.hosts {
		rest = append(rest, h)
		for _, n := range names {
			if n == name {
				some, rest = append(some, h), rest[:len(rest)-1]
			}
		}
	}
	b.net.Partition(some, rest)
}

// TestFormerVoterPosesToOperators has an attacker copy the only voter, which is then replaced.
// The copy's quorum certificate is still valid, but a client that has contacted the fleet
// since must reject it.
func TestFormerVoterPosesToOperators(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newSimulation(t, 1, 2)
		defer b.stopAll()
		m := &machine{b: b}
		m.reads("n1")
		b.crash("n1")
		stolen := filepath.Join(b.dir, "stolen")
		if err := os.CopyFS(stolen, os.DirFS(b.data("n1"))); err != nil {
			t.Fatal(err)
		}
		keys, err := filepath.Glob(filepath.Join(stolen, "keys", "*.key"))
		for _, key := range keys {
			err = errors.Join(err, os.Chmod(key, 0o600))
		}
		if err != nil || len(keys) == 0 {
			t.Fatal(keys, err)
		}
		b.start("n1")
		b.awaitLeader("")
		b.cred.Addresses = append(b.cred.Addresses, b.addr("n2"))
		c := b.client()
		defer c.Close()
		b.mustChange(c, b.replaceVoter(c, "n1", "n2", true))
		b.wait(time.Minute, "n2 votes alone", b.votes("n2"))
		// A new voter must be accepted although the client's cached trust.json does not list it.
		if got := m.reads("n2"); got != b.id("n2") {
			t.Errorf("through n2: %s answered", got)
		}
		b.crash("n1")
		if err := errors.Join(os.RemoveAll(b.data("n1")), os.Rename(stolen, b.data("n1"))); err != nil {
			t.Fatal(err)
		}
		b.alone("n1")
		b.start("n1")
		b.wait(time.Minute, "the thief's copy leads itself", func() bool { return b.nodes["n1"].Leads() })
		m.refused("n1")
	})
}

// TestOperatorAfterARecovery checks that a client with the old epoch's trust.json keeps
// working in the new epoch, and then rejects the lost voters.
func TestOperatorAfterARecovery(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newSimulation(t, 3, 0)
		defer b.stopAll()
		m := &machine{b: b}
		m.reads("n3")
		for _, name := range []string{"n1", "n2", "n3"} {
			b.crash(name)
		}
		if _, err := b.recover("n2", false); err != nil {
			t.Fatal(err)
		}
		b.start("n2")
		b.wait(time.Minute, "the survivor decides alone", b.votes("n2"))
		m.reads("n2")
		b.alone("n1", "n3")
		b.start("n1")
		b.start("n3")
		b.wait(time.Minute, "the lost voters have a leader", func() bool { return b.nodes["n1"].Leads() || b.nodes["n3"].Leads() })
		m.refused("n1")
	})
}

// TestEligibleHostProxiesOperators connects through a host that has a quorum certificate but
// is not in trust.json.
func TestEligibleHostProxiesOperators(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newSimulation(t, 1, 1)
		defer b.stopAll()
		c := b.client()
		defer c.Close()
		b.mustChange(c, b.sign(voterplan.PlanAddition(b.trust(c), [][]byte{b.candidate(c, "n2", false)}, b.keyOf)))
		if role := b.nodes["n2"].fleetView.Role(); role != fleet.RoleNameEligible {
			t.Fatalf("n2 is %s", role)
		}
		if got := (&machine{b: b}).reads("n2"); got != b.id("n1") {
			t.Errorf("%s answered for n2, want the voter", got)
		}
	})
}
