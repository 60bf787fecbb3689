package hosts

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/memnet"
	"fleet/node/lib/testcheck"
	"fleet/node/sim"
)

// machine is an operator's machine, with the newest trust.json that it has seen.
type machine struct {
	f     *sim.Fleet
	trust []byte
	floor identity.TrustFloor // of its credential
}

// open connects to one host.
func (m *machine) open(name string) (*client.Client, error) {
	cred := m.f.Credential
	cred.TrustFloor = m.floor
	return client.Open(m.f.T.Context(), cred, client.Options{
		Dial:      m.f.OperatorHost.DialContext,
		Now:       m.f.Clock(sim.Operator),
		Addresses: []string{m.f.Address(name)},
		Stale:     true,
		Timeout:   10 * time.Second,
		SeenTrust: m.trust,
		KeepTrust: func(_ fleet.PublicKey, t *identity.Trust) { m.trust, m.floor = t.Raw(), t.Floor() },
	})
}

// reads makes a read through one host, and returns the ID of the host that served it.
func (m *machine) reads(name string) fleet.NodeID {
	m.f.T.Helper()
	c, err := m.open(name)
	if err != nil {
		m.f.T.Fatalf("connecting through %s returned %v, want success", name, err)
	}
	defer c.Close()
	if err := c.Call(m.f.T.Context(), "DescribeNodes", fleet.DescribeNodesRequest{Brief: true}, nil); err != nil {
		m.f.T.Fatalf("reading through %s returned %v, want success", name, err)
	}
	return c.Node()
}

// refused checks that this machine rejects a former voter, which a machine with no cached
// trust.json would accept.
func (m *machine) refused(name string) {
	m.f.T.Helper()
	if got := (&machine{f: m.f}).reads(name); got != m.f.ID(name) {
		m.f.T.Errorf("test setup: %s answered a new machine, want %s posing as a voter", got, name)
	}

	// A copy of the credential on another machine, such as a CI runner, has only the floor.
	const belowFloor = "is older than the trust floor"
	_, err := (&machine{f: m.f, floor: m.floor}).open(name)
	testcheck.Error(m.f.T, err, fleet.NoQuorum, belowFloor)

	guest := client.NewGuest(m.f.Credential.Fleet, client.Options{
		Dial: m.f.OperatorHost.DialContext, Now: m.f.Clock(sim.Operator), Addresses: []string{m.f.Address(name)}, TrustFloor: m.floor,
	})
	_, err = guest.Providers(m.f.T.Context(), "")
	testcheck.Error(m.f.T, err, fleet.NoQuorum, belowFloor)

	// This comes last, because it tells the host about a newer epoch, which stops it.
	_, err = m.open(name)
	testcheck.Error(m.f.T, err, fleet.NoQuorum, "claims to be a voter, but is not one in trust.json version")
	if hint := fleet.HintOf(err); !strings.Contains(hint, "--connect IP:PORT") {
		m.f.T.Errorf("the hint is %q, want it to name --connect IP:PORT", hint)
	}
}

// leaveAlone partitions the named hosts from all others; the operator can still reach them.
func leaveAlone(f *sim.Fleet, names ...string) {
	var some, rest []*memnet.Host
	for name, h := range f.Hosts {
		if slices.Contains(names, name) {
			some = append(some, h)
		} else {
			rest = append(rest, h)
		}
	}
	f.Net.Partition(some, rest)
}

// TestFormerVoterPosesToOperators has an attacker copy the only voter, which is then replaced.
// The copy's quorum certificate is still valid, but a client that has contacted the fleet
// since must reject it.
func TestFormerVoterPosesToOperators(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 1, 2)
		defer f.StopAll()
		m := &machine{f: f}
		m.reads("n1")

		// Copy the voter's disk. CopyFS widens the modes of the keys.
		f.Crash("n1")
		stolen := filepath.Join(f.Dir, "stolen")
		testcheck.NoError(t, os.CopyFS(stolen, os.DirFS(f.DataDir("n1"))))
		keys, err := filepath.Glob(filepath.Join(stolen, "keys", "*.key"))
		testcheck.NoError(t, err)
		if len(keys) == 0 {
			t.Fatal("the copy has no key files, want the voter's")
		}
		for _, key := range keys {
			testcheck.NoError(t, os.Chmod(key, 0o600))
		}

		f.Start("n1")
		f.AwaitLeader()
		f.Credential.Addresses = append(f.Credential.Addresses, f.Address("n2"))
		c := f.Client()
		defer c.Close()
		f.ChangeQuorum(c, f.PlanReplacement(c, "n1", "n2", true))
		f.Await(time.Minute, "n2 votes alone", f.VotersAre("n2"))

		// A new voter must be accepted although the client's cached trust.json does not list it.
		if got := m.reads("n2"); got != f.ID("n2") {
			t.Errorf("%s answered through n2, want n2 itself, %s", got, f.ID("n2"))
		}

		// The copy starts at n1's address, where no other host can tell it of the replacement.
		f.Crash("n1")
		testcheck.NoError(t, errors.Join(os.RemoveAll(f.DataDir("n1")), os.Rename(stolen, f.DataDir("n1"))))
		leaveAlone(f, "n1")
		f.Start("n1")
		f.Await(time.Minute, "the thief's copy leads itself", func() bool { return f.Nodes["n1"].Leads() })
		m.refused("n1")
	})
}

// TestOperatorAfterARecovery checks that a client with the old epoch's trust.json keeps
// working in the new epoch, and then rejects the lost voters.
func TestOperatorAfterARecovery(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 3, 0)
		defer f.StopAll()
		m := &machine{f: f}
		m.reads("n3")

		for _, name := range []string{"n1", "n2", "n3"} {
			f.Crash(name)
		}
		_, err := f.TryRecover("n2", false)
		testcheck.NoError(t, err)
		f.Start("n2")
		f.Await(time.Minute, "the survivor decides alone", f.VotersAre("n2"))
		m.reads("n2")

		leaveAlone(f, "n1", "n3")
		f.Start("n1")
		f.Start("n3")
		f.Await(time.Minute, "the lost voters have a leader", func() bool { return f.Nodes["n1"].Leads() || f.Nodes["n3"].Leads() })
		m.refused("n1")
	})
}

// TestEligibleHostProxiesOperators connects through a host that has a quorum certificate but
// is not in trust.json.
func TestEligibleHostProxiesOperators(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 1, 1)
		defer f.StopAll()
		c := f.Client()
		defer c.Close()
		makeEligible(f, c, "n2")
		if role := f.Nodes["n2"].FleetView.Role(); role != fleet.RoleNameEligible {
			t.Fatalf("n2 is %s, want %s", role, fleet.RoleNameEligible)
		}

		if got := (&machine{f: f}).reads("n2"); got != f.ID("n1") {
			t.Errorf("%s answered for n2, want the voter", got)
		}
	})
}
