package hosts

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/sim"
	"fleet/node/spec/warning"
)

// cloneHost copies a host's data directory to the host "copy", and edits its machine record.
func cloneHost(f *sim.Fleet, name string, edit func(*enrollment.Machine)) {
	f.T.Helper()
	f.Hosts["copy"] = f.Net.Host("10.0.0.77")
	testcheck.NoError(f.T, os.CopyFS(f.DataDir("copy"), os.DirFS(f.DataDir(name))))
	keys, _ := filepath.Glob(f.DataDir("copy/keys/*"))
	for _, key := range keys {
		info, err := os.Stat(key)
		testcheck.NoError(f.T, err)
		ownerOnly := info.Mode().Perm() & 0o700 // CopyFS widens modes
		testcheck.NoError(f.T, os.Chmod(key, ownerOnly))
	}
	f.EditMachine("copy", edit)
}

// wantRunOn sends a command, and checks that it runs once on the named host and never on idle.
func wantRunOn(f *sim.Fleet, name, idle string) {
	f.T.Helper()
	c := f.Client()
	defer c.Close()
	id := f.Send(c)
	time.Sleep(15 * time.Second)
	_, runs := f.LastRun(id, name)
	if _, stolen := f.LastRun(id, idle); runs != 1 || stolen != 0 {
		f.T.Errorf("the command ran %d times on %s, and %d times on %s", runs, name, stolen, idle)
	}
}

func TestCopyYields(t *testing.T) {
	t.Parallel()
	stopped := func(f *sim.Fleet) error {
		time.Sleep(20 * time.Second)
		return f.Nodes["copy"].Err()
	}
	for name, c := range map[string]struct {
		original string
		record   func(*enrollment.Machine)
		start    func(f *sim.Fleet, original string) error // nil starts the copy beside the original
	}{
		"same machine ID":     {"n2", func(*enrollment.Machine) {}, nil},
		"of an older release": {"n2", func(m *enrollment.Machine) { *m = enrollment.Machine{} }, nil},
		"of the only voter":   {"n1", sim.MovedToAnotherMachine, nil},
		"of a firewalled host": {"n2", sim.MovedToAnotherMachine, func(f *sim.Fleet, original string) error {
			f.Hosts[original].Firewall(true)
			return f.TryStart("copy")
		}},
		"boots without a network": {"n2", sim.MovedToAnotherMachine, func(f *sim.Fleet, original string) error {
			f.Hosts[original].Firewall(true)
			f.Net.Isolate(f.Hosts["copy"])
			f.Start("copy")
			f.Net.HealAll()
			return stopped(f)
		}},
		"boots first": {"n2", sim.MovedToAnotherMachine, func(f *sim.Fleet, original string) error {
			f.Crash(original)
			f.Start("copy")
			f.AwaitReady("copy")
			wantRunOn(f, "copy", original) // with the original down, the copy looks like a moved disk
			_, _, err := f.Nodes["copy"].Leave(f.T.Context(), fleet.LeaveRequest{})
			testcheck.Error(f.T, err, fleet.Conflict, "would remove that host too")
			f.Start(original)
			return stopped(f)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := sim.New(t, 1, 1)
				defer f.StopAll()
				cloneHost(f, c.original, c.record)
				if c.start == nil {
					c.start = func(f *sim.Fleet, _ string) error { return f.TryStart("copy") }
				}
				testcheck.Error(t, c.start(f, c.original), fleet.Conflict, "is a copy of "+c.original)
				wantRunOn(f, c.original, "copy")
			})
		})
	}
}

func TestCopyReplacesTheOriginal(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 3, 0)
		defer f.StopAll()
		cloneHost(f, "n2", sim.MovedToAnotherMachine)
		testcheck.Error(t, f.TryStart("copy"), fleet.Conflict, "is a copy of n2")
		o := enrollment.RejoinOptions{DataDir: f.DataDir("copy"), Now: time.Now, Dial: f.Hosts["copy"].DialContext}
		_, err := enrollment.TakeOver(t.Context(), o)
		testcheck.Error(t, err, fleet.Conflict, "still running")
		f.Crash("n2")
		testcheck.Error(t, f.TryStart("copy"), fleet.Conflict, "is a copy of n2") // the original may only be rebooting
		_, err = enrollment.TakeOver(t.Context(), o)
		testcheck.NoError(t, err)
		f.Start("copy")
		f.AwaitReady("copy")
		wantRunOn(f, "copy", "n2")
	})
}

// A whole fleet that moves to another hypervisor must not mistake itself for its copies.
func TestAllMachinesChange(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 3, 1)
		defer f.StopAll()
		for name := range f.Hosts {
			f.Crash(name)
			record := fmt.Sprintf(`{"version":1,"address":%q,"original":%[1]q,"changed":%d}`, f.Address(name), time.Now().Add(2*time.Minute-enrollment.ProvisionalTime).Unix())
			testcheck.NoError(t, os.WriteFile(f.DataDir(name+"/"+enrollment.MachineFile), []byte(record), 0o600))
		}
		for name := range f.Hosts {
			f.Start(name)
		}
		time.Sleep(30 * time.Second)
		wantRunOn(f, "n4", "copy")
		for _, want := range []int{1, 0} {
			for name, n := range f.Nodes {
				if got := n.CloneGuard.Warnings(); len(got) != want || n.Err() != nil {
					t.Errorf("%s: warnings %v, error %v", name, got, n.Err())
				}
			}
			time.Sleep(time.Duration(want) * 90 * time.Second)
		}
	})
}

// TestClonedIdentity runs a clone that cannot detect that it is a copy. Within a minute both
// hosts must be reported, to operators and locally, and neither may get commands until the
// clone is gone.
func TestClonedIdentity(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 1, 1)
		defer f.StopAll()
		c := f.Client()
		defer c.Close()
		status := func() (found []fleet.Warning) {
			var s fleet.GetStatusResult
			f.CallWith(c, "GetStatus", fleet.GetStatusRequest{}, &s)
			for _, w := range s.Warnings {
				if w.Code == fleet.WarnCloned {
					found = append(found, w)
				}
			}
			return found
		}
		if ws := status(); len(ws) > 0 {
			t.Fatalf("one host: %+v", ws)
		}
		cloneHost(f, "n2", func(m *enrollment.Machine) { m.Address = "10.0.0.77:7790" })
		f.Start("copy")
		time.Sleep(time.Minute)
		ws := status()
		if len(ws) != 1 || !strings.Contains(ws[0].Message, "10.0.0.2 and 10.0.0.77") || !strings.Contains(ws[0].Message, string(f.Nodes["n2"].ID())) {
			t.Fatalf("after a minute: %+v", ws)
		}
		for _, name := range []string{"n2", "copy"} {
			if !slices.ContainsFunc(f.Nodes[name].LocalStatus().Warnings, func(w fleet.Warning) bool { return w.Code == warning.Cloned.Code }) {
				t.Errorf("%s does not warn", name)
			}
		}
		id := f.Send(c)
		if _, states := f.AwaitCommand(id); states["n2"] != fleet.DeliveryTimedOut || states["n1"] != fleet.Success {
			t.Errorf("states %v; want that only n1 got it", states)
		}
		early := f.TimesRun(id, "n2") + f.TimesRun(id, "copy")
		if early != 0 {
			t.Errorf("the command ran %d times on hosts that share an identity", early)
		}
		f.Crash("copy")
		delete(f.Hosts, "copy")
		time.Sleep(2 * time.Minute)
		id = f.Send(c)
		f.AwaitCommand(id)
		runs := f.TimesRun(id, "n2")
		if ws := status(); runs != 1 || len(ws) > 0 {
			t.Errorf("when the copy is gone: %d runs, %+v", runs, ws)
		}
		if at := f.Nodes["n1"].FleetView.RegisteredAddress(f.Nodes["n2"].ID()); !strings.HasPrefix(at, "10.0.0.2:") {
			t.Errorf("when the copy is gone, the host is listed at %s", at)
		}
	})
}
