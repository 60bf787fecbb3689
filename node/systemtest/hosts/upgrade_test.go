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
	b                      *sim.Fleet
	name                   string

	mu               sync.Mutex // guards what follows
	ends             int
	guard            chan error // receives the guard's result; nil if there is no guard
	restartAt        time.Time  // when to restart the service; zero while it runs
	restartRequested bool       // a restart was requested
}

func (k *fakeServiceManager) dir() string                                 { return filepath.Join(k.b.Dir, k.name+".bin") }
func (k *fakeServiceManager) Program() string                             { return filepath.Join(k.dir(), "fleet") }
func (k *fakeServiceManager) running() string                             { return filepath.Join(k.dir(), "running") }
func (k *fakeServiceManager) CheckMainPID(context.Context, int) error     { return nil }
func (k *fakeServiceManager) Relabel(context.Context, string) error       { return nil }
func (k *fakeServiceManager) Unguard(context.Context) error               { return nil }
func (k *fakeServiceManager) Logs(context.Context, int) ([]string, error) { return nil, nil }
func (k *fakeServiceManager) Output(_ context.Context, args ...string) ([]byte, error) {
	b, err := os.ReadFile(args[0])
	return fmt.Appendf(nil, `{"Version":%q,"Platform":%q,"DataDirs":["1"]}`, strings.TrimSpace(string(b)), upgradeorder.ThisPlatform()), err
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
	n := k.b.Nodes[k.name]
	k.mu.Lock()
	restartRequested := k.restartRequested
	k.restartRequested = false
	k.mu.Unlock()
	if n != nil {
		select {
		case <-n.Restart():
		default:
			if !restartRequested {
				return
			}
		}
		if err := n.Stop(context.Background()); err != nil {
			k.b.T.Errorf("stop %s: %v", k.name, err)
		}
		delete(k.b.Nodes, k.name)
		k.end()
		return
	}
	k.mu.Lock()
	due := !time.Now().Before(k.restartAt)
	k.mu.Unlock()
	if !due {
		return
	}
	b, err := os.ReadFile(k.Program())
	if err != nil {
		k.b.T.Fatal(err)
	}
	if bytes.Contains(b, []byte("sick")) {
		k.end()
		return
	}
	k.b.Start(k.name)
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
		k := &fakeServiceManager{b: f, name: name}
		managers[name] = k
		if err := os.MkdirAll(k.dir(), 0o755); err != nil {
			f.T.Fatal(err)
		}
		if err := os.WriteFile(k.Program(), []byte("1.0.0\n"), 0o755); err != nil {
			f.T.Fatal(err)
		}
	}
	f.Configure = func(name string, c *node.Config) {
		k := managers[name]
		program, err := os.ReadFile(k.Program())
		if err == nil {
			err = os.WriteFile(k.running(), program, 0o755)
		}
		if err != nil {
			f.T.Fatal(err)
		}
		c.Program, c.Version = k.running(), strings.TrimSpace(string(program))
		// Simulate a release that cannot read the existing Raft store.
		store, hidden := filepath.Join(f.DataDir(name), "quorum"), filepath.Join(f.DataDir(name), "quorum.hidden")
		if strings.Contains(c.Version, "refuses") {
			err = os.Rename(store, hidden)
		} else if _, herr := os.Stat(hidden); herr == nil {
			err = errors.Join(os.RemoveAll(store), os.Rename(hidden, store))
		}
		if err != nil {
			f.T.Fatal(err)
		}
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

// TestSimulatedUpgrade upgrades agents and voters, fetches the binary from a peer when the
// voters have lost it, and rolls back an unhealthy binary.
func TestSimulatedUpgrade(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 3, 2)
		defer f.StopAll()
		managers := installServices(f)
		time.Sleep(time.Minute) // wait until every host knows its peers, and can fetch from them
		c := f.Client()
		defer c.Close()
		ids := map[string]fleet.NodeID{}
		for name, n := range f.Nodes {
			ids[name] = n.ID()
		}
		put := func(text string) upgradeorder.Program {
			t.Helper()
			p := upgradeorder.Program{Platform: upgradeorder.ThisPlatform(), Digest: fleet.Sum([]byte(text)), Size: int64(len(text))}
			open := func() (io.ReadCloser, error) { return io.NopCloser(strings.NewReader(text)), nil }
			if err := c.PutProgram(t.Context(), p.Digest, p.Size, open); err != nil {
				t.Fatal(err)
			}
			return p
		}
		copies := func(p upgradeorder.Program) (n int) {
			for _, node := range f.Nodes {
				if node.Voter() != nil && node.Blobs().Has(p.Digest) {
					n++
				}
			}
			return n
		}
		// send upgrades one host and returns the final state and reason.
		send := func(name string, p upgradeorder.Program, sources ...fleet.NodeID) (state, reason string) {
			t.Helper()
			content, _, _ := document.Builtin(upgradeorder.Document)
			o := upgradeorder.Order{Programs: []upgradeorder.Program{p}, Sources: sources, Healthy: time.Minute}
			var sent ssm.SendCommandResult
			if err := c.Call(t.Context(), "SendCommand", ssm.SendCommandRequest{
				DocumentName: upgradeorder.Document, DocumentHash: fleet.Sum(content).String(), DocumentHashType: "Sha256",
				InstanceIds: []string{string(ids[name])}, Parameters: o.Parameters(), MaxConcurrency: "100%", MaxErrors: "100%", TimeoutSeconds: 1800,
			}, &sent); err != nil {
				t.Fatal(err)
			}
			ended := make(chan error, 1)
			var mu sync.Mutex
			go func() {
				for {
					err := c.Watch(t.Context(), fleet.WatchCommandRequest{CommandId: fleet.CommandID(sent.Command.CommandId)}, func(e fleet.WatchEvent) error {
						mu.Lock()
						defer mu.Unlock()
						if e.Invocation != nil && e.Invocation.Final {
							state, reason = e.Invocation.StatusDetails, e.Invocation.Reason
						}
						return nil
					})
					switch fleet.KindOf(err) {
					case fleet.NoQuorum, fleet.Unavailable, fleet.Unknown:
						continue // the queried voter is restarting
					}
					ended <- err
					return
				}
			}()
			for deadline := time.Now().Add(20 * time.Minute); ; {
				select {
				case err := <-ended:
					if err != nil {
						t.Fatal(err)
					}
					mu.Lock()
					defer mu.Unlock()
					return state, reason
				case <-time.After(100 * time.Millisecond):
				}
				for _, k := range managers {
					k.manage()
				}
				if time.Now().After(deadline) {
					t.Fatalf("the upgrade of %s has not ended", name)
				}
			}
		}
		version := func(name string) string { return f.Nodes[name].Config.Version }
		guardEnded := func(name string) {
			t.Helper()
			select {
			case err := <-managers[name].guard:
				if err != nil {
					t.Errorf("the guard of %s: %v", name, err)
				}
			case <-time.After(time.Minute):
				t.Errorf("the guard of %s has not ended", name)
			}
		}

		sick := put("2.0.0-sick\n")
		if n := copies(sick); n != 2 {
			t.Errorf("the binary is on %d voters, want 2", n)
		}
		state, reason := send("n4", sick)
		if state != "Failed" || !strings.Contains(reason, "rolled back to 1.0.0: the new binary exited 3 times") || version("n4") != "1.0.0" {
			t.Errorf("unhealthy binary on n4: %s, %q, and it runs %s", state, reason, version("n4"))
		}
		guardEnded("n4")
		if ws := f.Nodes["n4"].LocalStatus().Warnings; !slices.ContainsFunc(ws, func(w fleet.Warning) bool {
			return w.Code == warning.UpgradeWentBack.Code && strings.Contains(w.Message, "2.0.0-sick: the new binary exited 3 times")
		}) {
			t.Errorf("its status: %+v", ws)
		}

		good := put("2.0.0\n")
		if state, reason := send("n4", good); state != "Success" || version("n4") != "2.0.0" {
			t.Errorf("n4: %s, %q, and it runs %s", state, reason, version("n4"))
		}
		guardEnded("n4")
		if r, err := upgrade.Load(f.DataDir("n4")); err != nil || r.Stage != upgrade.Done || r.From.Version != "1.0.0" {
			t.Errorf("n4: %+v, %v", r, err)
		}
		// Only n4 has the binary now, so n5 must fetch it from n4.
		for _, n := range f.Nodes {
			if err := n.Blobs().Remove(good.Digest); err != nil {
				t.Error(err)
			}
		}
		if state, reason := send("n5", good, ids["n4"]); state != "Success" || version("n5") != "2.0.0" {
			t.Errorf("n5, fetching from n4: %s, %q, and it runs %s", state, reason, version("n5"))
		}
		// Upgrade the voters. The leader transfers leadership first.
		for _, name := range []string{"n1", "n2", "n3"} {
			if state, reason := send(name, good, ids["n4"], ids["n5"]); state != "Success" || version(name) != "2.0.0" {
				t.Errorf("%s: %s, %q, and it runs %s", name, state, reason, version(name))
			}
		}
		// A binary that rejects a voter's store keeps running without voting. That must count as
		// unhealthy, or upgrading the next voter would lose the quorum.
		state, reason = send("n3", put("3.0.0-refuses\n"))
		if state != "Failed" || !strings.Contains(reason, "did not reach the quorum within 1m0s") || version("n3") != "2.0.0" {
			t.Errorf("refused on n3: %s, %q, and it runs %s", state, reason, version("n3"))
		}
		guardEnded("n3")
		if f.Nodes["n3"].Voter() == nil {
			t.Fatal("n3 is no longer a quorum member")
		}
		if _, err := f.Nodes["n3"].Voter().Control.Read(t.Context(), false); err != nil {
			t.Fatalf("n3 does not follow the log: %v", err)
		}
		// Heartbeats report the new versions to the voters.
		var nodes fleet.DescribeNodesResult
		f.CallWith(c, "DescribeNodes", fleet.DescribeNodesRequest{}, &nodes)
		for _, n := range nodes.Nodes {
			if n.AgentVersion != "2.0.0" || n.AgentDigest != good.Digest.String() {
				t.Errorf("%s runs %s, %s", n.Name, n.AgentVersion, n.AgentDigest)
			}
		}
		// A host must not get a binary that no open command assigns to it, or one that does not exist.
		other := f.Nodes["n5"]
		for _, d := range []fleet.Digest{sick.Digest, fleet.Sum([]byte("x"))} {
			for _, voter := range []string{"n1", "n2", "n3"} {
				_, err := rpc.MethodFetchProgram.Call(t.Context(), other.RPC(), rpc.QuorumHost(ids[voter]), rpc.BlobHead{Digest: d, Size: 1}, nil)
				if fleet.KindOf(err) != fleet.NotFound {
					t.Errorf("%s served n5 a binary that no command assigned to it: %v", voter, err)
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
	_, votes := os.Stat(filepath.Join(f.DataDir(name), "quorum"))
	r := &upgrade.Record{
		Command: "00000000-0000-4000-8000-000000000001", Attempt: 1, Program: program, Previous: program + service.PreviousSuffix, Stage: upgrade.Pending,
		From: upgrade.Build{Version: "1.0.0", Digest: fleet.Sum([]byte("1.0.0")).String()}, To: upgrade.Build{Version: "2.0.0", Digest: fleet.Sum(text).String()},
		Healthy: 180, Quorum: votes == nil,
	}
	record, err := r.Encode()
	if err == nil {
		err = errors.Join(os.WriteFile(program, text, 0o755), os.WriteFile(filepath.Join(f.DataDir(name), upgrade.RecordFile), record, 0o600))
	}
	if err != nil {
		f.T.Fatal(err)
	}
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
		full := filepath.Join(f.DataDir("n2"), upgrade.RecordFile+".tmp")
		if err := os.Mkdir(full, 0o700); err != nil {
			t.Fatal(err)
		}
		f.Start("n2")
		f.AwaitReady("n2")
		time.Sleep(time.Minute)
		select {
		case <-f.Nodes["n2"].Done():
			t.Fatalf("it ended: %v", f.Nodes["n2"].Err())
		default:
		}
		if err := os.Remove(full); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		if r, err := upgrade.Load(f.DataDir("n2")); err != nil || r.Stage != upgrade.Done {
			t.Errorf("the record: %+v, %v", r, err)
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
			f := sim.NewWith(t, 1, 0, sim.Options{Levels: map[string]uint32{"n1": 1}})
			defer f.StopAll()
			f.Crash("n1")
			delete(f.Levels, "n1")
			markUpgraded(f, "n1")
			f.Start("n1")
			for began := time.Now(); level(f, "n1") < entry.MaxLevel; time.Sleep(time.Millisecond) {
				if time.Since(began) > time.Minute {
					t.Fatal("the level has not risen within a minute")
				}
			}
			if r, err := upgrade.Load(f.DataDir("n1")); err != nil || r.Stage != upgrade.Done {
				t.Errorf("the level rose when the upgrade was %q, %v", r.Stage, err)
			}
		})
	})
	t.Run("the last of three", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			f := sim.NewWith(t, 3, 0, sim.Options{Levels: map[string]uint32{"n1": 1, "n2": 1, "n3": 1}})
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
			if got := level(f, "n1"); got != entry.BaseLevel {
				t.Errorf("level %d while the upgrade of n3 can still be rolled back", got)
			}
			f.Nodes["n3"].Upgrades.Unconfirmed.Store(false)
			time.Sleep(time.Minute)
			if got := level(f, "n1"); got != entry.MaxLevel {
				t.Errorf("level %d after the upgrade was confirmed, want %d", got, entry.MaxLevel)
			}
		})
	})
}
