package hosts

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node"
	"fleet/node/api/client"
	"fleet/node/document"
	"fleet/node/feature/upgrade"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/node/protocol/upgradeorder"
	"fleet/node/sim"
	"fleet/node/spec/warning"
	"fleet/node/ssm"
	"fleet/node/system/service"
	"fleet/raftfsm/entry"
)

// fakeServiceManager is the service manager of one simulated host. A binary is a file that
// contains a version, and a "sick" version never starts a node.
type fakeServiceManager struct {
	service.UpgradeManager // nil; only the methods defined below are called
	f                      *sim.Fleet
	name                   string

	mu               sync.Mutex // guards what follows
	ends             int
	guard            chan error // receives the guard's result; nil if there is no guard
	restartAt        time.Time  // when to restart the service; zero while it runs
	restartRequested bool       // a restart was requested
}

func (k *fakeServiceManager) dir() string                                 { return filepath.Join(k.f.Dir, k.name+".bin") }
func (k *fakeServiceManager) Program() string                             { return filepath.Join(k.dir(), "fleet") }
func (k *fakeServiceManager) running() string                             { return filepath.Join(k.dir(), "running") }
func (k *fakeServiceManager) CheckMainPID(context.Context, int) error     { return nil }
func (k *fakeServiceManager) AllowToRun(context.Context, string) error    { return nil }
func (k *fakeServiceManager) Unguard(context.Context) error               { return nil }
func (k *fakeServiceManager) Logs(context.Context, int) ([]string, error) { return nil, nil }
func (k *fakeServiceManager) Output(_ context.Context, args ...string) ([]byte, error) {
	b, err := os.ReadFile(args[0])
	version := strings.TrimSpace(string(b))
	const facts = `{"Version":%q,"Platform":%q,"DataDirs":["1"],"FeatureLevel":%d}`
	return fmt.Appendf(nil, facts, version, upgradeorder.ThisPlatform(), entry.MaxLevel), err
}

func (k *fakeServiceManager) Status(context.Context) (service.Status, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return service.Status{Restarts: k.ends}, nil
}

func (k *fakeServiceManager) Restart(context.Context) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.restartAt, k.restartRequested = time.Now(), true
	return nil
}

func (k *fakeServiceManager) Guard(_ context.Context, args []string) error {
	ready := make(chan struct{})
	ended := make(chan error, 1)
	k.mu.Lock()
	k.guard = ended
	k.mu.Unlock()
	g := upgrade.Guard{
		DataDir: args[2], Manager: k, Now: time.Now, Log: slog.New(slog.DiscardHandler),
		Ready: func() error { close(ready); return nil },
	}
	go func() { ended <- g.Run(context.Background()) }()
	<-ready
	return nil
}

// manage runs one step of the service manager.
func (k *fakeServiceManager) manage() {
	n := k.f.Nodes[k.name]
	k.mu.Lock()
	restartRequested := k.restartRequested
	k.restartRequested = false
	k.mu.Unlock()

	// A running agent stops if it, or its guard, asked for a restart.
	if n != nil {
		select {
		case <-n.Restart():
		default:
			if !restartRequested {
				return
			}
		}
		if err := n.Stop(context.Background()); err != nil {
			k.f.T.Errorf("stop %s: %v", k.name, err)
		}
		delete(k.f.Nodes, k.name)
		k.end()
		return
	}

	// A stopped agent starts after the restart delay, unless its binary is sick.
	k.mu.Lock()
	due := !time.Now().Before(k.restartAt)
	k.mu.Unlock()
	if !due {
		return
	}
	b, err := os.ReadFile(k.Program())
	testcheck.NoError(k.f.T, err)
	if bytes.Contains(b, []byte("sick")) {
		k.end()
		return
	}
	k.f.Start(k.name)
}

// end records that the service exited, and schedules its restart.
func (k *fakeServiceManager) end() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.ends++
	k.restartAt = time.Now().Add(sim.RestartDelay)
}

// installServices gives every simulated host a service manager, and restarts it with the old binary.
func installServices(f *sim.Fleet) map[string]*fakeServiceManager {
	managers := map[string]*fakeServiceManager{}
	for name := range f.Hosts {
		k := &fakeServiceManager{f: f, name: name}
		managers[name] = k
		testcheck.NoError(f.T, os.MkdirAll(k.dir(), 0o755))
		testcheck.NoError(f.T, os.WriteFile(k.Program(), []byte("1.0.0\n"), 0o755))
	}

	f.Configure = func(name string, c *node.Config) {
		k := managers[name]
		program, err := os.ReadFile(k.Program())
		testcheck.NoError(f.T, err)
		testcheck.NoError(f.T, os.WriteFile(k.running(), program, 0o755))
		c.Program, c.Version = k.running(), strings.TrimSpace(string(program))

		// Simulate a release that cannot read the existing Raft store.
		store, hidden := filepath.Join(f.DataDir(name), "quorum"), filepath.Join(f.DataDir(name), "quorum.hidden")
		if strings.Contains(c.Version, "refuses") {
			err = os.Rename(store, hidden)
		} else if _, herr := os.Stat(hidden); herr == nil {
			err = errors.Join(os.RemoveAll(store), os.Rename(hidden, store))
		}
		testcheck.NoError(f.T, err)
		c.Keeper = func() (service.UpgradeManager, error) { return k, nil }
	}

	for name := range f.Hosts {
		f.Crash(name)
		f.Start(name)
	}
	for name := range f.Hosts {
		f.AwaitReady(name)
	}
	return managers
}

// An upgradeFixture is a fleet in which every host has a service manager, and a client to upgrade it.
type upgradeFixture struct {
	*sim.Fleet
	c        *client.Client
	managers map[string]*fakeServiceManager
}

// put uploads a binary.
func (f *upgradeFixture) put(text string) upgradeorder.Program {
	f.T.Helper()
	p := upgradeorder.Program{Platform: upgradeorder.ThisPlatform(), Digest: fleet.Sum([]byte(text)), Size: int64(len(text))}
	open := func() (io.ReadCloser, error) { return io.NopCloser(strings.NewReader(text)), nil }
	testcheck.NoError(f.T, f.c.PutProgram(f.T.Context(), p.Digest, p.Size, open))
	return p
}

// copies returns how many voters store a binary.
func (f *upgradeFixture) copies(p upgradeorder.Program) (n int) {
	for _, node := range f.Nodes {
		if node.Voter() != nil && node.Blobs().Has(p.Digest) {
			n++
		}
	}
	return n
}

// An upgradeOutcome is a host's final state and reason, and the version that it runs afterward.
type upgradeOutcome struct{ state, reason, version string }

// upgrade sends an upgrade to one host, and runs the service managers until it has ended.
func (f *upgradeFixture) upgrade(name string, p upgradeorder.Program, sources ...fleet.NodeID) upgradeOutcome {
	f.T.Helper()
	content, _, _ := document.Builtin(upgradeorder.Document)
	order := upgradeorder.Order{Programs: []upgradeorder.Program{p}, Sources: sources, Healthy: time.Minute}
	var sent ssm.SendCommandResult
	f.CallWith(f.c, "SendCommand", ssm.SendCommandRequest{
		DocumentName: upgradeorder.Document, DocumentHash: fleet.Sum(content).String(), DocumentHashType: "Sha256",
		InstanceIds: []string{string(f.ID(name))}, Parameters: order.Parameters(),
		MaxConcurrency: "100%", MaxErrors: "100%", TimeoutSeconds: 1800,
	}, &sent)

	var outcome upgradeOutcome // belongs to the watch until that has ended
	ended := make(chan error, 1)
	go func() { ended <- f.watch(fleet.CommandID(sent.Command.CommandId), &outcome) }()

	for deadline := time.Now().Add(20 * time.Minute); ; {
		select {
		case err := <-ended:
			testcheck.NoError(f.T, err)
			outcome.version = f.Nodes[name].Config.Version
			return outcome
		case <-time.After(100 * time.Millisecond):
		}
		for _, k := range f.managers {
			k.manage()
		}
		if time.Now().After(deadline) {
			f.T.Fatalf("the upgrade of %s still runs after 20 minutes, want it ended", name)
		}
	}
}

// watch follows a command to its end, and records the final state and reason of its only host.
func (f *upgradeFixture) watch(id fleet.CommandID, outcome *upgradeOutcome) error {
	for {
		err := f.c.Watch(f.T.Context(), fleet.WatchCommandRequest{CommandId: id}, func(e fleet.WatchEvent) error {
			if e.Invocation != nil && e.Invocation.Final {
				outcome.state, outcome.reason = e.Invocation.StatusDetails, e.Invocation.Reason
			}
			return nil
		})
		switch fleet.KindOf(err) {
		case fleet.NoQuorum, fleet.Unavailable, fleet.Unknown:
			continue // the queried voter is restarting
		}
		return err
	}
}

// awaitGuard checks that the guard of a host's last upgrade ends without an error.
func (f *upgradeFixture) awaitGuard(name string) {
	f.T.Helper()
	select {
	case err := <-f.managers[name].guard:
		if err != nil {
			f.T.Errorf("the guard of %s ended with %v, want no error", name, err)
		}
	case <-time.After(time.Minute):
		f.T.Errorf("the guard of %s still runs after a minute, want it ended", name)
	}
}

// TestSimulatedUpgrade upgrades agents and voters, fetches the binary from a peer when the
// voters have lost it, and rolls back an unhealthy binary.
func TestSimulatedUpgrade(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := &upgradeFixture{Fleet: sim.New(t, 3, 2)}
		defer f.StopAll()
		f.managers = installServices(f.Fleet)
		time.Sleep(time.Minute) // wait until every host knows its peers, and can fetch from them
		f.c = f.Client()
		defer f.c.Close()

		// A binary that never starts is rolled back, and the host warns.
		sick := f.put("2.0.0-sick\n")
		if n := f.copies(sick); n != 2 {
			t.Errorf("the binary is on %d voters, want 2", n)
		}
		const rolledBack = "rolled back to 1.0.0: the new binary exited 3 times"
		if got := f.upgrade("n4", sick); got.state != "Failed" || !strings.Contains(got.reason, rolledBack) || got.version != "1.0.0" {
			t.Errorf("the sick binary on n4 ended with %+v, want Failed with %q, and version 1.0.0", got, rolledBack)
		}
		f.awaitGuard("n4")
		if ws := f.Nodes["n4"].LocalStatus().Warnings; !slices.ContainsFunc(ws, func(w fleet.Warning) bool {
			return w.Code == warning.UpgradeWentBack.Code && strings.Contains(w.Message, "2.0.0-sick: the new binary exited 3 times")
		}) {
			t.Errorf("n4 warns of %+v, want %s with the sick version and its exits", ws, warning.UpgradeWentBack.Code)
		}

		good := f.put("2.0.0\n")
		if got := f.upgrade("n4", good); got.state != "Success" || got.version != "2.0.0" {
			t.Errorf("the upgrade of n4 ended with %+v, want Success and version 2.0.0", got)
		}
		f.awaitGuard("n4")
		if r, err := upgrade.Load(f.DataDir("n4")); err != nil || r.Stage != upgrade.Done || r.From.Version != "1.0.0" {
			t.Errorf("n4 has the record %+v, %v; want a finished upgrade from 1.0.0", r, err)
		}

		// Only n4 has the binary now, so n5 must fetch it from n4.
		for _, n := range f.Nodes {
			if err := n.Blobs().Remove(good.Digest); err != nil {
				t.Error(err)
			}
		}
		if got := f.upgrade("n5", good, f.ID("n4")); got.state != "Success" || got.version != "2.0.0" {
			t.Errorf("the upgrade of n5 from n4 ended with %+v, want Success and version 2.0.0", got)
		}

		// Upgrade the voters. The leader transfers leadership first.
		for _, name := range []string{"n1", "n2", "n3"} {
			if got := f.upgrade(name, good, f.ID("n4"), f.ID("n5")); got.state != "Success" || got.version != "2.0.0" {
				t.Errorf("the upgrade of %s ended with %+v, want Success and version 2.0.0", name, got)
			}
		}

		// A binary that rejects a voter's store keeps running without voting. That must count as
		// unhealthy, or upgrading the next voter would lose the quorum.
		const noQuorum = "did not reach the quorum within 1m0s"
		got := f.upgrade("n3", f.put("3.0.0-refuses\n"))
		if got.state != "Failed" || !strings.Contains(got.reason, noQuorum) || got.version != "2.0.0" {
			t.Errorf("the refusing binary on n3 ended with %+v, want Failed with %q, and version 2.0.0", got, noQuorum)
		}
		f.awaitGuard("n3")
		if f.Nodes["n3"].Voter() == nil {
			t.Fatal("n3 is no longer a quorum member, want it back after the rollback")
		}
		if _, err := f.Nodes["n3"].Voter().StateWriter.Read(t.Context(), false); err != nil {
			t.Fatalf("a read on n3 returned %v, want it to follow the log", err)
		}

		// Heartbeats report the new versions to the voters.
		var nodes fleet.DescribeNodesResult
		f.CallWith(f.c, "DescribeNodes", fleet.DescribeNodesRequest{}, &nodes)
		for _, n := range nodes.Nodes {
			if n.AgentVersion != "2.0.0" || n.AgentDigest != good.Digest.String() {
				t.Errorf("%s runs %s with the digest %s, want 2.0.0 with %s", n.Name, n.AgentVersion, n.AgentDigest, good.Digest)
			}
		}

		// A host must not get a binary that no open command assigns to it, or one that does not exist.
		other := f.Nodes["n5"]
		for _, d := range []fleet.Digest{sick.Digest, fleet.Sum([]byte("x"))} {
			for _, voter := range []string{"n1", "n2", "n3"} {
				head := rpc.BlobHead{Digest: d, Size: 1}
				_, err := rpc.MethodFetchProgram.Call(t.Context(), other.RPC(), rpc.QuorumHost(f.ID(voter)), head, nil)
				if fleet.KindOf(err) != fleet.NotFound {
					t.Errorf("fetching a binary that no command assigns to n5 from %s returned %v, want NotFound", voter, err)
				}
			}
		}
	})
}

// markUpgraded leaves a host in the state after its binary was replaced and the agent exited.
func markUpgraded(f *sim.Fleet, name string) {
	f.T.Helper()
	program := filepath.Join(f.Dir, name+".program")
	text := []byte("2.0.0")
	_, statErr := os.Stat(filepath.Join(f.DataDir(name), "quorum"))
	r := &upgrade.Record{
		Command:  "00000000-0000-4000-8000-000000000001",
		Attempt:  1,
		Program:  program,
		Previous: program + service.PreviousSuffix,
		Stage:    upgrade.Pending,
		From:     upgrade.Build{Version: "1.0.0", Digest: fleet.Sum([]byte("1.0.0")).String()},
		To:       upgrade.Build{Version: "2.0.0", Digest: fleet.Sum(text).String()},
		Healthy:  180,
		Quorum:   statErr == nil,
	}
	record, err := r.Encode()
	testcheck.NoError(f.T, err)
	testcheck.NoError(f.T, os.WriteFile(program, text, 0o755))
	testcheck.NoError(f.T, os.WriteFile(filepath.Join(f.DataDir(name), upgrade.RecordFile), record, 0o600))

	f.Configure = func(started string, c *node.Config) {
		if started == name {
			c.Program = program
		}
	}
}

// A new binary runs on a host with a full disk, and the upgrade is confirmed once there is
// space to record it.
func TestUpgradedOnAFullDisk(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 1, 1)
		defer f.StopAll()
		f.Crash("n2")
		markUpgraded(f, "n2")

		// A directory in the place of the temporary file makes every write of the record fail.
		full := filepath.Join(f.DataDir("n2"), upgrade.RecordFile+".tmp")
		testcheck.NoError(t, os.Mkdir(full, 0o700))
		f.Start("n2")
		f.AwaitReady("n2")
		time.Sleep(time.Minute)
		select {
		case <-f.Nodes["n2"].Done():
			t.Fatalf("the agent ended with %v, want it to keep running", f.Nodes["n2"].Err())
		default:
		}

		testcheck.NoError(t, os.Remove(full))
		time.Sleep(time.Second)
		if r, err := upgrade.Load(f.DataDir("n2")); err != nil || r.Stage != upgrade.Done {
			t.Errorf("n2 has the record %+v, %v; want a finished upgrade", r, err)
		}
	})
}

// TestUnconfirmedUpgrade checks that the feature level does not rise while a voter's upgrade
// can be rolled back, because the previous binary could not read the log.
func TestUnconfirmedUpgrade(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	level := func(f *sim.Fleet, name string) uint32 {
		if m := f.Nodes[name].Voter(); m != nil {
			return m.Store().Features()
		}
		return 0
	}

	t.Run("the only voter", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			f := sim.NewWith(t, 1, 0, sim.Options{Levels: map[string]uint32{"n1": entry.MinLevel}})
			defer f.StopAll()
			f.Crash("n1")
			delete(f.Levels, "n1")
			markUpgraded(f, "n1")
			f.Start("n1")

			for began := time.Now(); level(f, "n1") < entry.MaxLevel; time.Sleep(time.Millisecond) {
				if time.Since(began) > time.Minute {
					t.Fatalf("the level is %d after a minute, want %d", level(f, "n1"), entry.MaxLevel)
				}
			}
			if r, err := upgrade.Load(f.DataDir("n1")); err != nil || r.Stage != upgrade.Done {
				t.Errorf("the level rose with the record %+v, %v; want a finished upgrade first", r, err)
			}
		})
	})

	t.Run("the last of three", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			f := sim.NewWith(t, 3, 0, sim.Options{Levels: map[string]uint32{"n1": entry.MinLevel, "n2": entry.MinLevel, "n3": entry.MinLevel}})
			defer f.StopAll()
			for _, name := range []string{"n3", "n2", "n1"} {
				f.Crash(name)
				delete(f.Levels, name)
				f.Start(name)
				f.AwaitReady(name)
				if name == "n3" {
					f.Nodes[name].Upgrades.Unconfirmed.Store(true)
				}
			}

			time.Sleep(time.Minute)
			if got := level(f, "n1"); got != entry.MinLevel {
				t.Errorf("level %d while the upgrade of n3 can still be rolled back, want %d", got, entry.MinLevel)
			}

			f.Nodes["n3"].Upgrades.Unconfirmed.Store(false)
			time.Sleep(time.Minute)
			if got := level(f, "n1"); got != entry.MaxLevel {
				t.Errorf("level %d after the upgrade was confirmed, want %d", got, entry.MaxLevel)
			}
		})
	})
}
