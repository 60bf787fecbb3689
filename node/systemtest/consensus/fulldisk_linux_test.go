package consensus

import (
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/sim"
)

// TestVoterWithAFullDisk checks that a voter that cannot write its log stops, that commands
// continue on the other hosts, and that it rejoins and catches up once space is freed.
func TestVoterWithAFullDisk(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()

	probe := t.TempDir()
	if err := syscall.Mount("fleet-test", probe, "tmpfs", 0, "size=64k"); err != nil {
		t.Skipf("needs a small disk: %v", err)
	}
	testcheck.NoError(t, syscall.Unmount(probe, 0))

	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 3, 1)
		defer f.StopAll()
		time.Sleep(time.Minute) // wait until every host knows the voters
		full := "n2"
		if f.AwaitLeader() == full {
			full = "n3"
		}

		// Move a follower's data directory to a small disk, and fill it.
		f.Crash(full)
		data, aside := f.DataDir(full), filepath.Join(t.TempDir(), "aside")
		shell(t, "cp -a "+data+" "+aside)
		testcheck.NoError(t, syscall.Mount("fleet-test", data, "tmpfs", 0, "size=32m,mode=700"))
		defer func() { _ = syscall.Unmount(data, syscall.MNT_DETACH) }()
		shell(t, "cp -a "+aside+"/. "+data)
		f.Start(full)
		f.AwaitReady(full)
		testcheck.NoError(t, os.Remove(filepath.Join(data, "reserve"))) // each command would free a part of it
		filler := filepath.Join(data, "filler")
		_ = os.WriteFile(filler, make([]byte, 64<<20), 0o600) // fills the disk; the write is expected to fail

		c := f.Client()
		defer c.Close()
		stopped := false
		for range 50 { // the first commands still fit into free pages of the voter's Raft store
			if _, err := f.TrySend(c); err != nil {
				t.Fatalf("sending with two of three voters returned %v, want success", err)
			}
			select {
			case <-f.Nodes[full].Done():
				stopped = true
			case <-time.After(10 * time.Second):
				continue
			}
			break
		}
		if !stopped || f.Nodes[full].Err() == nil {
			t.Fatalf("%s has stopped: %v, with the error %v; want it stopped by an error", full, stopped, f.Nodes[full].Err())
		}
		t.Logf("stopped: %v", f.Nodes[full].Err())
		delete(f.Nodes, full)
		f.Hosts[full].Kill()

		id := f.Send(c)
		time.Sleep(5 * time.Second)
		for name := range f.Nodes {
			if s := f.Invocation(id, name).State; s != fleet.Success {
				t.Errorf("%s is %s after five seconds, want Success", name, s)
			}
		}

		testcheck.NoError(t, os.Remove(filler))
		f.Start(full) // as the service manager would
		began := time.Now()
		_, states := f.AwaitCommand(id)
		if took := time.Since(began); states[full] != fleet.Success || took > 30*time.Second {
			t.Errorf("%s is %s, %s after it has room again; want Success within 30s", full, states[full], took)
		}
	})
}

func shell(t *testing.T, script string) {
	t.Helper()
	if out, err := exec.Command("sh", "-c", script).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
}
