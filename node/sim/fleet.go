package sim

// This file creates a fleet and stops it.

import (
	"fmt"
	"path/filepath"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node"
	"fleet/node/agent/part"
	"fleet/node/api/client"
	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/lifecycle"
	"fleet/node/lib/memnet"
	"fleet/node/lib/testcheck"
	"fleet/node/ssm"
)

// A Fleet is a simulated fleet and its administrator.
type Fleet struct {
	T   *testing.T
	Dir string // has the root key file and every host's data directory

	Net          *memnet.Network
	Hosts        map[string]*memnet.Host // each host's place in the network, whether it runs or not
	OperatorHost *memnet.Host            // the machine from which clients connect

	// Nodes has the agents that are running. Only the test's own goroutine may read it; others
	// call Running.
	Nodes map[string]*Node

	Credential identity.Credential // the administrator's
	Midnight   time.Time           // the start of the day on which the fleet was created

	// A change of the options applies to each host at its next start.
	Options

	mu        sync.Mutex // guards changes to Nodes, and what follows
	skews     map[string]time.Duration
	processes processLog
	kills     killState
}

// Options configures the hosts of a fleet. Every field is optional.
type Options struct {
	Levels          map[string]uint32 // the feature level that a host reports, instead of the release's
	Direct          int               // see node.Config
	DetectAddresses bool              // hosts detect their own addresses instead of having them configured

	PrepareDisk func(dataDir string)              // is called before a host enrolls
	Configure   func(name string, c *node.Config) // is called before each start of a host
	Parts       func(*Node) []part.Named          // see node.Simulation
}

// Run creates a fleet in virtual time, calls test, and stops the fleet.
func Run(t *testing.T, voters, agents int, o Options, test func(f *Fleet)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		f := NewWith(t, voters, agents, o)
		defer f.StopAll()
		test(f)
	})
}

// New creates a fleet in which every host is ready. The caller must be inside synctest.Test, and
// must call StopAll.
func New(t *testing.T, voters, agents int) *Fleet {
	t.Helper()
	return NewWith(t, voters, agents, Options{})
}

// NewWith is like New, with options.
func NewWith(t *testing.T, voters, agents int, o Options) *Fleet {
	t.Helper()
	testcheck.CacheSignatures(t)

	f := &Fleet{
		T:         t,
		Dir:       t.TempDir(),
		Net:       memnet.New(1),
		Hosts:     map[string]*memnet.Host{},
		Nodes:     map[string]*Node{},
		Midnight:  time.Now().Truncate(Day),
		Options:   o,
		skews:     map[string]time.Duration{},
		processes: newProcessLog(),
		kills:     newKillState(),
	}

	f.Net.SetLatency(time.Millisecond)
	f.OperatorHost = f.Net.Host("10.0.9.9")
	for number := 1; number <= voters+agents; number++ {
		name := hostName(number)
		f.Hosts[name] = f.Net.Host(fmt.Sprintf("10.0.0.%d", number))
		if o.PrepareDisk != nil {
			o.PrepareDisk(f.DataDir(name))
		}
	}

	root := f.initFirstHost()
	c := f.Client()
	defer c.Close()
	f.joinOtherHosts(c, root)
	if voters > 1 {
		f.addVoters(c, voters)
	}
	return f
}

func hostName(number int) string { return fmt.Sprintf("n%d", number) }

// initFirstHost does what "fleet init" does on n1, and returns the digest of the root key.
func (f *Fleet) initFirstHost() fleet.Digest {
	f.T.Helper()
	created, err := enrollment.Init(f.T.Context(), enrollment.InitOptions{
		DataDir:        f.DataDir("n1"),
		Name:           "bubble",
		RootKeyPath:    f.rootKeyPath(),
		NodeName:       "n1",
		Advertise:      f.Address("n1"),
		Operator:       "tester",
		CredentialPath: filepath.Join(f.Dir, "credential"),
		Now:            time.Now,
	})
	f.must(err, "create the fleet")
	f.Credential = created.Credential

	f.Start("n1")
	f.AwaitReady("n1")
	return fleet.Sum(created.Root[:])
}

// joinOtherHosts does what "fleet join" does on every host but n1.
func (f *Fleet) joinOtherHosts(c *client.Client, root fleet.Digest) {
	f.T.Helper()
	code, err := identity.NewCode()
	f.must(err, "generate an activation code")
	key := code.Key().Public()

	var created ssm.CreateActivationResult
	f.CallWith(c, "CreateActivation", ssm.CreateActivationRequest{RegistrationLimit: 100, PublicKey: key[:]}, &created)
	token := identity.JoinToken{
		Root:       root,
		Activation: fleet.ActivationID(created.ActivationId),
		Code:       code,
		Addresses:  []string{f.Address("n1")},
	}

	for name, host := range f.Hosts {
		if name == "n1" {
			continue
		}
		_, err := enrollment.Join(f.T.Context(), enrollment.JoinOptions{
			DataDir: f.DataDir(name), Token: token, NodeName: name, Advertise: f.Address(name), Now: time.Now, Dial: host.DialContext,
		})
		f.must(err, "enroll "+name)
		f.Start(name)
	}

	for name := range f.Hosts {
		f.AwaitReady(name)
	}
}

// addVoters promotes n2 and the following hosts, until the fleet has the given number of voters.
func (f *Fleet) addVoters(c *client.Client, voters int) {
	f.T.Helper()
	var changed fleet.ChangeQuorumResult
	f.CallWith(c, "ChangeQuorum", f.PlanGrowth(c, voters), &changed)
	if len(changed.Voters) != voters {
		f.T.Fatalf("the fleet has %d voters after quorum add, want %d", len(changed.Voters), voters)
	}

	// A majority commits the last promotion. Raft denies votes to a host whose promotion
	// it has not received, so let the rest catch up before a test removes the leader.
	time.Sleep(20 * time.Millisecond)
}

// StopAll stops every host and the network.
func (f *Fleet) StopAll() {
	for name, n := range f.Nodes {
		n.Lifecycle.End(lifecycle.ErrStopped)
		<-n.Done()
		f.Forget(name)
	}
	f.Net.Close()

	// memberlist and net/http leave timers behind, which must fire before synctest returns.
	time.Sleep(5 * time.Minute)
}

// must stops the test if the attempted action failed.
func (f *Fleet) must(err error, action string) {
	f.T.Helper()
	if err != nil {
		f.T.Fatalf("cannot %s: %v", action, err)
	}
}
