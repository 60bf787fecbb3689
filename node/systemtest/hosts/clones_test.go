package hosts

import (
	"fmt"
	"os"
	"path/filepath"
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
		f.T.Errorf("the command ran %d times on %s and %d times on %s, want 1 and 0", runs, name, stolen, idle)
	}
}

// A copy of a host's disk starts on another machine. However the two meet, the copy stops with an
// error, and the original runs the commands.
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

// A copy can take over a host's identity, but only on request, and only while the original is down.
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

		// Each host has noticed a new machine, and its provisional time ends in two minutes.
		for name := range f.Hosts {
			f.Crash(name)
			changed := time.Now().Add(2*time.Minute - enrollment.ProvisionalTime)
			record := fmt.Sprintf(`{"version":1,"address":%q,"original":%[1]q,"changed":%d}`, f.Address(name), changed.Unix())
			testcheck.NoError(t, os.WriteFile(f.DataDir(name+"/"+enrollment.MachineFile), []byte(record), 0o600))
		}
		for name := range f.Hosts {
			f.Start(name)
		}

		// Commands run during that time. Every host warns until it has ended, and none stops.
		time.Sleep(30 * time.Second)
		wantRunOn(f, "n4", "copy")
		for _, want := range []int{1, 0} {
			for name, n := range f.Nodes {
				if got := n.CloneGuard.Warnings(); len(got) != want || n.Err() != nil {
					t.Errorf("%s has the warnings %v and the error %v, want %d warnings and no error", name, got, n.Err(), want)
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
		cloneWarnings := func() (found []fleet.Warning) {
			var s fleet.GetStatusResult
			f.CallWith(c, "GetStatus", fleet.GetStatusRequest{}, &s)
			for _, w := range s.Warnings {
				if w.Code == fleet.WarnCloned {
					found = append(found, w)
				}
			}
			return found
		}
		if ws := cloneWarnings(); len(ws) > 0 {
			t.Fatalf("without a copy, the status warns of %+v, want nothing", ws)
		}

		// The copy's machine record already has its new address, so it sees no change.
		cloneHost(f, "n2", func(m *enrollment.Machine) { m.Address = "10.0.0.77:7790" })
		f.Start("copy")
		time.Sleep(time.Minute)

		ws, original := cloneWarnings(), string(f.Nodes["n2"].ID())
		if len(ws) != 1 || !strings.Contains(ws[0].Message, "10.0.0.2 and 10.0.0.77") || !strings.Contains(ws[0].Message, original) {
			t.Fatalf("after a minute, the status warns of %+v, want one warning with %s and both addresses", ws, original)
		}
		for _, name := range []string{"n2", "copy"} {
			if ws := f.Nodes[name].LocalStatus().Warnings; !includesCode(ws, warning.Cloned.Code) {
				t.Errorf("%s warns of %+v, want %s", name, ws, warning.Cloned.Code)
			}
		}

		id := f.Send(c)
		if _, states := f.AwaitCommand(id); states["n2"] != fleet.DeliveryTimedOut || states["n1"] != fleet.Success {
			t.Errorf("states %v; want that only n1 got it", states)
		}
		early := f.TimesRun(id, "n2") + f.TimesRun(id, "copy")
		if early != 0 {
			t.Errorf("the command ran %d times on hosts that share an identity, want 0", early)
		}

		// Once the copy is gone, the original is an ordinary host again.
		f.Crash("copy")
		delete(f.Hosts, "copy")
		time.Sleep(2 * time.Minute)
		id = f.Send(c)
		f.AwaitCommand(id)
		if runs := f.TimesRun(id, "n2"); runs != 1 {
			t.Errorf("the command ran %d times on n2, want 1", runs)
		}
		if ws := cloneWarnings(); len(ws) > 0 {
			t.Errorf("the status still warns of %+v, want nothing", ws)
		}
		if at := f.Nodes["n1"].FleetView.RegisteredAddress(f.Nodes["n2"].ID()); !strings.HasPrefix(at, "10.0.0.2:") {
			t.Errorf("the host is listed at %s, want 10.0.0.2", at)
		}
	})
}
