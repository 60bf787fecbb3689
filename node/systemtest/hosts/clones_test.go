package node

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

// clone copies a host's data directory to the host "copy", and edits its machine record.
func (b *simulation) clone(name string, edit func(*enrollment.Machine)) {
	b.t.Helper()
	b.hosts["copy"] = b.net.Host("10.0.0.77")
	testcheck.NoError(b.t, os.CopyFS(b.data("copy"), os.DirFS(b.data(name))))
	keys, _ := filepath.Glob(b.data("copy/keys/*"))
	for _, key := range keys {
		info, err := os.Stat(key)
		testcheck.NoError(b.t, err)
		ownerOnly := info.Mode().Perm() & 0o700 // CopyFS widens modes
		testcheck.NoError(b.t, os.Chmod(key, ownerOnly))
	}
	b.editMachine("copy", edit)
}

func (b *simulation) editMachine(name string, edit func(*enrollment.Machine)) {
	b.t.Helper()
	dir, _, err := enrollment.OpenDir(b.data(name))
	testcheck.NoError(b.t, err)
	m := dir.Machine()
	edit(&m)
	text, _ := json.Marshal(m)
	testcheck.NoError(b.t, os.WriteFile(dir.File(enrollment.MachineFile), text, 0o600))
}

// otherMachine edits a machine record as if the host had just moved to another machine. The
// lab tests cover detection with real machine IDs.
func otherMachine(m *enrollment.Machine) { m.Changed, m.Original = time.Now().Unix(), m.Address }

// wantRunOn sends a command, and checks that it runs once on the named host and never on idle.
func (b *simulation) wantRunOn(name, idle string) {
	b.t.Helper()
	c := b.client()
	defer c.Close()
	id := b.mustSend(c)
	time.Sleep(15 * time.Second)
	_, runs := b.ranAt(id, name)
	if _, stolen := b.ranAt(id, idle); runs != 1 || stolen != 0 {
		b.t.Errorf("the command ran %d times on %s, and %d times on %s", runs, name, stolen, idle)
	}
}

func TestCopyYields(t *testing.T) {
	t.Parallel()
	stopped := func(b *simulation) error {
		time.Sleep(20 * time.Second)
		return b.nodes["copy"].Err()
	}
	for name, c := range map[string]struct {
		original string
		record   func(*enrollment.Machine)
		start    func(b *simulation, original string) error // nil starts the copy beside the original
	}{
		"same machine ID":     {"n2", func(*enrollment.Machine) {}, nil},
		"of an older release": {"n2", func(m *enrollment.Machine) { *m = enrollment.Machine{} }, nil},
		"of the only voter":   {"n1", otherMachine, nil},
		"of a firewalled host": {"n2", otherMachine, func(b *simulation, original string) error {
			b.hosts[original].Firewall(true)
			return b.tryStart("copy")
		}},
		"boots without a network": {"n2", otherMachine, func(b *simulation, original string) error {
			b.hosts[original].Firewall(true)
			b.net.Isolate(b.hosts["copy"])
			b.start("copy")
			b.net.HealAll()
			return stopped(b)
		}},
		"boots first": {"n2", otherMachine, func(b *simulation, original string) error {
			b.crash(original)
			b.start("copy")
			b.ready("copy")
			b.wantRunOn("copy", original) // with the original down, the copy looks like a moved disk
			_, _, err := b.nodes["copy"].departure.Leave(b.t.Context(), fleet.LeaveRequest{})
			testcheck.Error(b.t, err, fleet.Conflict, "would remove that host too")
			b.start(original)
			return stopped(b)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := newSimulation(t, 1, 1)
				defer b.stopAll()
				b.clone(c.original, c.record)
				if c.start == nil {
					c.start = func(b *simulation, _ string) error { return b.tryStart("copy") }
				}
				testcheck.Error(t, c.start(b, c.original), fleet.Conflict, "is a copy of "+c.original)
				b.wantRunOn(c.original, "copy")
			})
		})
	}
}

func TestCopyReplacesTheOriginal(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newSimulation(t, 3, 0)
		defer b.stopAll()
		b.clone("n2", otherMachine)
		testcheck.Error(t, b.tryStart("copy"), fleet.Conflict, "is a copy of n2")
		o := enrollment.RejoinOptions{DataDir: b.data("copy"), Now: time.Now, Dial: b.hosts["copy"].DialContext}
		_, err := enrollment.TakeOver(t.Context(), o)
		testcheck.Error(t, err, fleet.Conflict, "still running")
		b.crash("n2")
		testcheck.Error(t, b.tryStart("copy"), fleet.Conflict, "is a copy of n2") // the original may only be rebooting
		_, err = enrollment.TakeOver(t.Context(), o)
		testcheck.NoError(t, err)
		b.start("copy")
		b.ready("copy")
		b.wantRunOn("copy", "n2")
	})
}

// A whole fleet that moves to another hypervisor must not mistake itself for its copies.
func TestAllMachinesChange(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newSimulation(t, 3, 1)
		defer b.stopAll()
		for name := range b.hosts {
			b.crash(name)
			record := fmt.Sprintf(`{"version":1,"address":%q,"original":%[1]q,"changed":%d}`, b.addr(name), time.Now().Add(2*time.Minute-enrollment.ProvisionalTime).Unix())
			testcheck.NoError(t, os.WriteFile(b.data(name+"/"+enrollment.MachineFile), []byte(record), 0o600))
		}
		for name := range b.hosts {
			b.start(name)
		}
		time.Sleep(30 * time.Second)
		b.wantRunOn("n4", "copy")
		for _, want := range []int{1, 0} {
			for name, n := range b.nodes {
				if got := n.cloneGuard.Warnings(); len(got) != want || n.Err() != nil {
					t.Errorf("%s: warnings %v, error %v", name, got, n.Err())
				}
			}
			time.Sleep(time.Duration(want) * 90 * time.Second)
		}
	})
}
