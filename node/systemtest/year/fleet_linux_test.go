package year

// The fleet of the year simulation, its service manager and the passing of time.

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"fleet/node"
	"fleet/node/agent/part"
	"fleet/node/api/client"
	"fleet/node/cluster/backup"
	"fleet/node/feature/pkgshare"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/sim"
	"fleet/node/spec/inventoryspec"
	"fleet/raftfsm/entry"
)

const (
	admin    = "tester"
	approver = "carol"

	// previousRelease, as the first step, starts the hosts at the previous feature level.
	previousRelease = "previous-release"

	// cloneName is the machine that boots a copy of a host's disk. There is at most one at a time.
	cloneName = "copy"

	// notDone marks a step in the output that was skipped or returned an error.
	notDone = "NOT DONE"

	hostDisk = "size=1g,mode=700" // the mount options of a disk that is not full
)

var (
	yearHosts = []string{"n1", "n2", "n3", "n4", "n5", "n6"}
	dbCluster = []string{"n4", "n5", "n6"}

	errSkipped = errors.New("the step does not apply")
)

// An action is a kind of step.
type action struct {
	name      string
	weight    int    // how often a seed draws it, relative to the others
	arguments string // the choices for each, such as "n1|n2 a|b"
	do        func(y *year, args []string) error
	always    bool // every seed has it
}

// allActions returns every action. A change of their order changes the steps of every seed.
func allActions() []action { return slices.Concat(operations, yearFaults, yearDamage, passing) }

// A year is a fleet with simulated machines, and its model. Only the fields below world are used
// by the hosts' goroutines.
type year struct {
	*sim.Fleet
	model *model

	keys      map[string][]identity.PrivateKey // by person, newest first; a restore can bring back an older one
	seenTrust []byte
	disturbed bool      // a fault was injected since the last audit
	lastSync  time.Time // when all voters last had the same state
	rebuilt   time.Time // by a restore or recovery
	serial    int       // of the newest token
	first     resources // at the first audit

	lastBackup *backup.Backup
	backedUp   map[string][]string // the model's values at the last backup

	world    sync.Mutex
	machines map[string]*simulatedMachine
	jobs     map[string]*job // by token
	commits  []commit        // only the steps append to it
	audited  time.Time       // when the last audit began to check the healthy fleet
	starts   map[string]int  // manual starts of windows, by name and night
	mirror   int             // the newest patch level
	ranKinds map[jobKind]int
}

// newYear starts three voters and three agents. The caller must call StopAll.
func newYear(t *testing.T, atPreviousLevel bool) *year {
	y := &year{
		keys:     map[string][]identity.PrivateKey{},
		machines: map[string]*simulatedMachine{},
		jobs:     map[string]*job{},
		starts:   map[string]int{},
		ranKinds: map[jobKind]int{},
	}
	o := sim.Options{Levels: map[string]uint32{}, Configure: y.configure, Parts: y.detach, PrepareDisk: mountDisk(t)}
	for _, name := range yearHosts {
		y.machines[name] = newMachine(y, name)
		if atPreviousLevel {
			o.Levels[name] = entry.MaxLevel - 1
		}
	}

	y.Fleet = sim.NewWith(t, 3, 3, o)

	// HTTP/2 holds a mutex while it writes, and virtual time stops while another request waits for that mutex.
	// A write must therefore never wait for the network: this is more than HTTP/2 lets a peer have in flight.
	y.Net.SetWindow(4 << 20)

	y.model = &model{now: y.Now, facts: map[string][]fact{}}
	y.keys[admin] = []identity.PrivateKey{y.Credential.Key}
	return y
}

// runYear takes the steps and a final audit, up to the first violation. The parent process reads what it prints.
func runYear(t *testing.T, steps []yearStep) {
	y := newYear(t, len(steps) > 0 && steps[0][0] == previousRelease)
	defer y.StopAll()
	y.populate()

	actions, done := allActions(), 0
	for i, s := range append(steps, yearStep{"audit"}) {
		if t.Failed() {
			return
		}
		fmt.Printf("STEP %d %s %s\n", i+1, y.Now().Format("Jan 02 15:04:05"), strings.Join(s, " "))
		if s[0] == previousRelease {
			continue
		}

		a := actions[slices.IndexFunc(actions, func(a action) bool { return a.name == s[0] })]
		if err := a.do(y, s[1:]); err != nil {
			fmt.Printf("  %s: %v\n", notDone, err)
		} else {
			done++
		}
		y.pass(tick)
	}

	y.world.Lock()
	defer y.world.Unlock()
	fmt.Printf("SUMMARY %d days, %d steps done, processes %v\n", y.Now().Sub(y.Midnight)/sim.Day, done, y.ranKinds)
}

// mountDisk returns a function that puts a directory on a disk of its own.
func mountDisk(t *testing.T) func(dir string) {
	return func(dir string) {
		testcheck.NoError(t, errors.Join(os.MkdirAll(dir, 0o700), syscall.Mount("disk", dir, "tmpfs", 0, hostDisk)))
		t.Cleanup(func() { testcheck.NoError(t, syscall.Unmount(dir, syscall.MNT_DETACH)) })
	}
}

// populate creates the zones, the cluster and the people that the steps refer to.
func (y *year) populate() {
	y.AdvanceClocks(12 * time.Hour)
	y.pass(15 * time.Second)
	for _, name := range yearHosts[:3] {
		y.model.set("voter/"+name, "yes")
	}

	for i, name := range yearHosts {
		testcheck.NoError(y.T, y.label([]string{name, []string{"a", "b"}[i%2]}))
		if slices.Contains(dbCluster, name) {
			testcheck.NoError(y.T, y.tag(name, fleet.ClusterLabel, "db"))
		}
	}

	for _, grant := range [][]string{{"alice", "all"}, {"bob", "a"}, {approver, "all"}} {
		testcheck.NoError(y.T, errors.Join(y.grant(grant), y.hire(grant)))
	}
	y.audited, y.lastSync = y.Now(), y.Now()
}

func (y *year) configure(name string, c *node.Config) {
	m := y.machine(name)
	c.Starter = m.start
	c.Simulation.BootSystem = m
	c.Restart = true
	c.Inventory = filepath.Join(c.DataDir, "no-custom-inventory")
	c.Settings = map[string]string{"machine": name}
}

// detach replaces the parts that would use the real machine.
func (y *year) detach(n *sim.Node) []part.Named {
	n.Patches.Listen = func(string, pkgshare.Serve) (func() error, error) { return func() error { return nil }, nil }
	n.Inventory.Keep(inventoryspec.AssociationType)
	n.Inventory.Add(y.machine(n.Config.Settings["machine"]))
	return nil
}

func (y *year) machine(name string) *simulatedMachine {
	y.world.Lock()
	defer y.world.Unlock()
	return y.machines[name]
}

// violated fails the test. check names the guarantee.
func (y *year) violated(check, format string, args ...any) {
	y.T.Errorf("VIOLATION %s: %s", check, fmt.Sprintf(format, args...))
}

// as calls the API as a person, with a new client that remembers the newest trust.json, like the CLI.
func (y *year) as(who string, do func(ctx context.Context, c *client.Client) error) (err error) {
	cred := y.Credential
	cred.Operator, cred.Addresses = fleet.OperatorName(who), nil
	for _, name := range y.voters() {
		cred.Addresses = append(cred.Addresses, y.Address(name))
	}

	ctx, cancel := context.WithTimeout(y.T.Context(), 2*time.Minute)
	defer cancel()
	if y.disturbed { // waiting for a quorum that cannot return costs CPU time
		ctx, cancel = context.WithTimeout(ctx, 8*time.Second)
		defer cancel()
	}

	// Use the first of the person's keys that can connect.
	for _, key := range y.keys[who] {
		cred.Key = key
		var c *client.Client
		c, err = client.Open(ctx, cred, client.Options{
			Dial:      y.OperatorHost.DialContext,
			Now:       y.Now,
			SeenTrust: y.seenTrust,
			KeepTrust: func(_ fleet.PublicKey, t *identity.Trust) { y.seenTrust = t.Raw() },
		})
		if err == nil {
			err = do(ctx, c)
			c.Close()
			break
		}
	}
	return err
}

// voters returns the hosts that may be voters.
func (y *year) voters() []string {
	return slices.DeleteFunc(slices.Clone(yearHosts), func(name string) bool { return !y.model.may("voter/"+name, "yes", y.Now()) })
}

const tick = 500 * time.Millisecond

// pass lets time pass, while the service managers restart agents and reboot machines.
func (y *year) pass(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end) && !y.T.Failed(); time.Sleep(tick) {
		for _, name := range slices.Sorted(maps.Keys(y.Hosts)) {
			y.supervise(y.machine(name))
		}
	}
}

const bootTime = 10 * time.Second

// supervise does one round of the work of a machine's service manager.
func (y *year) supervise(m *simulatedMachine) {
	y.world.Lock()
	shutdown, off := m.shutdown, m.off
	y.world.Unlock()

	switch n := y.Nodes[m.name]; {
	case shutdown && n != nil:
		y.stopAgent(m.name, bootTime)
		m.newBoot()
	case n != nil && n.Err() != nil:
		y.stopAgent(m.name, sim.RestartDelay)
	case n == nil && !off && !time.Now().Before(m.startAt):
		if err := y.TryStart(m.name); err != nil {
			m.startAt, m.startErr = time.Now().Add(sim.RestartDelay), err
			return
		}

		y.world.Lock()
		defer y.world.Unlock()
		m.downSince, m.downByFleet, m.startErr = time.Time{}, false, nil
	}
}

// stopAgent stops an agent in good order. The service manager starts it after a delay.
func (y *year) stopAgent(name string, delay time.Duration) {
	m, n := y.machine(name), y.Nodes[name]
	m.wentDown()
	if err := n.Stop(y.T.Context()); err != nil {
		y.violated("outage", "%s does not stop in good order: %v", name, err)
	}

	y.Forget(name)
	y.Hosts[name].Kill()
	m.startAt = time.Now().Add(delay)
}

// settle waits until no machine has worked or rebooted for a while, but at most some minutes.
func (y *year) settle([]string) error {
	end := time.Now().Add(4 * time.Minute)
	for quietSeconds := 0; quietSeconds < 6 && time.Now().Before(end) && !y.T.Failed(); quietSeconds++ {
		y.pass(time.Second)
		if y.anyMachineIsBusy() {
			quietSeconds = 0
		}
	}
	return nil
}

func (y *year) anyMachineIsBusy() bool {
	y.world.Lock()
	defer y.world.Unlock()
	for _, m := range y.machines {
		rebooting := m.downByFleet && !m.off
		if m.active > 0 || rebooting || (y.Nodes[m.name] != nil && y.prepares(m.name)) {
			return true
		}
	}
	return false
}

// prepares reports whether a command has its directory on a host. A patch step then asks the
// voters for its snapshot before it has a process, which takes a while on an isolated host.
func (y *year) prepares(name string) bool {
	entries, err := os.ReadDir(y.DataDir(name + "/work"))
	testcheck.NoError(y.T, err)
	return slices.ContainsFunc(entries, func(e os.DirEntry) bool { return e.IsDir() && !strings.HasPrefix(e.Name(), "local-") })
}

// leap sets all clocks forward, because simulating idle time is expensive.
func (y *year) leap(to time.Time) error {
	err := y.settle(nil)
	y.JumpTo(to)
	y.pass(16 * time.Second)
	y.renewReports()
	return err
}

// renewReports replaces the inventory's timer, which a change of the clock does not advance.
func (y *year) renewReports() {
	for _, n := range y.Nodes {
		n.Inventory.Refresh()
	}
}

// nightOf returns the time of the windows' scheduled run that is closest to t.
func nightOf(t time.Time) time.Time { return t.Add(-2 * time.Hour).Round(sim.Day).Add(2 * time.Hour) }

// passing has the actions that let time pass.
var passing = []action{
	{name: "wait", weight: 10, arguments: "1s|2s|5s|20s", do: (*year).wait, always: true},
	{name: "settle", weight: 1, do: (*year).settle},
	{name: "night", weight: 5, do: (*year).leapToNight, always: true},
	{name: "days", weight: 4, arguments: "1|2|5|12|40", do: (*year).leapDays, always: true},
	{name: "audit", weight: 5, do: (*year).audit, always: true},
}

func (y *year) wait(args []string) error {
	d, err := time.ParseDuration(args[0])
	y.pass(d)
	return err
}

// leapToNight goes to just before the windows are next due.
func (y *year) leapToNight([]string) error {
	return y.leap(nightOf(y.Now().Add(13 * time.Hour)).Add(-15 * time.Second))
}

// leapDays goes to noon, a number of days later.
func (y *year) leapDays(args []string) error {
	days, err := strconv.Atoi(args[0])
	noon := y.Now().Truncate(sim.Day).Add(12 * time.Hour)
	return errors.Join(err, y.leap(noon.Add(time.Duration(days)*sim.Day)))
}
