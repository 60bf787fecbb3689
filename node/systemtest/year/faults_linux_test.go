package year

// The faults of the year simulation, and the recovery from them.

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing/synctest"
	"time"

	"filippo.io/age"

	"fleet/node/api/client"
	"fleet/node/cluster/backup"
	"fleet/node/cluster/enrollment"
	"fleet/node/lib/testcheck"
	"fleet/node/operator/backups"
	"fleet/node/operator/voters"
	"fleet/node/sim"
	"fleet/raftfsm/entry"
)

var yearFaults = []action{
	{name: "crash", weight: 5, arguments: anyHost, do: disturbing((*year).powerOff)},
	{name: "boot", weight: 5, do: (*year).bootAll, always: true},
	{name: "reboot", weight: 2, arguments: anyHost, do: disturbing((*year).reboot)},
	{name: "isolate", weight: 3, arguments: anyHost, do: disturbing((*year).isolate)},
	{name: "cut", weight: 2, arguments: anyHost + " " + anyHost, do: disturbing((*year).cutOneWay)},
	{name: "fill", weight: 2, arguments: anyHost, do: disturbing((*year).fill)},
	{name: "skew", weight: 2, arguments: anyHost + " 10m|-10m|50h|-50h", do: disturbing((*year).skewOne)},
	{name: "clone", weight: 1, arguments: anyHost, do: disturbing((*year).startClone)},
	{name: "heal", weight: 5, do: (*year).heal, always: true},
	{name: "restore", weight: 2, arguments: anyHost + " paused|running", do: (*year).restoreBackup},
	{name: "recover", weight: 1, arguments: anyHost, do: (*year).recoverQuorum},
	{name: "safe", weight: 1, do: (*year).copyKeyToSafe},
	{name: "blackout", weight: 3, arguments: anyHost + " once|twice", do: (*year).restoreInBlackout},
}

// disturbing marks an action after which the fleet is not healthy until the next audit.
func disturbing(do func(*year, []string) error) func(*year, []string) error {
	return func(y *year, args []string) error {
		y.disturbed = true
		return do(y, args)
	}
}

func (y *year) isolate(args []string) error {
	y.Net.Isolate(y.Hosts[args[0]])
	return nil
}

func (y *year) cutOneWay(args []string) error {
	from, to := args[0], args[1]
	if from == to {
		return errSkipped
	}
	y.Net.CutOneWay(y.Hosts[from], y.Hosts[to])
	return nil
}

// diskImage is the content of a data directory.
type diskImage struct {
	dirs  []string
	files map[string][]byte
}

// image reads a host's disk while no goroutine runs.
func (y *year) image(name string) diskImage {
	synctest.Wait()
	root, image := os.DirFS(y.DataDir(name)), diskImage{files: map[string][]byte{}}
	testcheck.NoError(y.T, fs.WalkDir(root, ".", func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() {
			image.dirs = append(image.dirs, path)
		} else if err == nil && d.Type().IsRegular() {
			image.files[path], err = fs.ReadFile(root, path)
		}
		return err
	}))
	return image
}

// writeImage replaces the content of a host's disk, which is then no longer full.
func (y *year) writeImage(name string, image diskImage) {
	testcheck.NoError(y.T, y.resize(name, hostDisk))
	old, err := filepath.Glob(y.DataDir(name + "/*"))
	for _, path := range old {
		err = errors.Join(err, os.RemoveAll(path))
	}

	for _, path := range image.dirs {
		err = errors.Join(err, os.MkdirAll(y.DataDir(name+"/"+path), 0o700))
	}
	for path, content := range image.files {
		err = errors.Join(err, os.WriteFile(y.DataDir(name+"/"+path), content, 0o600))
	}
	testcheck.NoError(y.T, err)
}

// powerOff undoes what the agent writes while it stops. The journal also loses what was not synced.
func (y *year) powerOff(args []string) error {
	name, m := args[0], y.machine(args[0])
	image := y.image(name)
	full := y.diskSpace(name).Bavail == 0

	y.world.Lock()
	m.off, m.downByFleet = true, false
	y.world.Unlock()
	m.newBoot()
	m.wentDown()
	if y.Nodes[name] == nil {
		return nil
	}

	if synced, ok := y.SyncedJournalSize(name); ok {
		journal := image.files["journal"]
		image.files["journal"] = journal[:min(int64(len(journal)), synced)]
	}
	y.Crash(name)
	y.writeImage(name, image)
	if full {
		return y.fill(args)
	}
	return nil
}

// bootAll turns all machines on. Their agents start when time next passes.
func (y *year) bootAll([]string) error {
	y.world.Lock()
	defer y.world.Unlock()
	for name := range y.Hosts {
		y.machines[name].off = false
	}
	return nil
}

func (y *year) reboot(args []string) error {
	if y.Nodes[args[0]] == nil {
		return errSkipped
	}
	y.stopAgent(args[0], bootTime)
	y.machine(args[0]).newBoot()
	return nil
}

func (y *year) resize(name, options string) error {
	return syscall.Mount("disk", y.DataDir(name), "tmpfs", syscall.MS_REMOUNT, options)
}

func (y *year) diskSpace(name string) (s syscall.Statfs_t) {
	testcheck.NoError(y.T, syscall.Statfs(y.DataDir(name), &s))
	return s
}

// fill shrinks a disk to what it holds.
func (y *year) fill(args []string) error {
	synctest.Wait()
	s := y.diskSpace(args[0])
	return y.resize(args[0], fmt.Sprint("nr_blocks=", s.Blocks-s.Bfree))
}

// setClocks gives every host the right time.
func (y *year) setClocks() {
	for name := range y.Hosts {
		y.SetSkew(name, time.Until(y.Now()))
	}
}

// skewOne makes one clock wrong. Two voters with the same wrong time would be right for the fleet.
func (y *year) skewOne(args []string) error {
	by, err := time.ParseDuration(args[1])
	y.setClocks()
	y.SetSkew(args[0], time.Until(y.Now())+by)
	return err
}

// startClone boots a copy of a host's disk on another machine.
func (y *year) startClone(args []string) error {
	if y.Hosts[cloneName] != nil {
		return errSkipped
	}

	host := args[0]
	y.PrepareDisk(y.DataDir(cloneName))
	y.writeImage(cloneName, y.image(host))
	y.EditMachine(cloneName, sim.MovedToAnotherMachine)
	y.Hosts[cloneName] = y.Net.Host(fmt.Sprint("10.0.1.", len(y.machines)))
	y.Levels[cloneName] = y.Levels[host]
	y.SetSkew(cloneName, time.Until(y.Now()))

	y.world.Lock()
	defer y.world.Unlock()
	original, m := y.machines[host], newMachine(y, cloneName)
	m.host = original.host
	m.level = original.level
	m.summary = original.summary
	m.drained = original.drained
	m.files = maps.Clone(original.files)
	for _, r := range original.runs { // the copy continues what the disk has left to do
		m.runs = append(m.runs, &jobRun{job: r.job, command: r.command, began: r.began, boot: inherited, rebooting: r.rebooting})
	}
	y.machines[cloneName] = m
	return nil
}

// heal ends all faults, except that hosts stay off.
func (y *year) heal([]string) (err error) {
	y.Net.HealAll()
	y.setClocks()

	if y.Hosts[cloneName] != nil {
		err = y.powerOff([]string{cloneName})
		delete(y.Hosts, cloneName)
		y.world.Lock()
		y.machines[cloneName+" "+y.newToken()] = y.machines[cloneName] // its runs still count
		delete(y.machines, cloneName)
		y.world.Unlock()
	}

	for name := range y.Hosts {
		err = errors.Join(err, y.resize(name, hostDisk))
	}
	return err
}

func (y *year) takeBackup([]string) error {
	if y.lastBackup == nil { // the root key goes into the safe with the first backup
		testcheck.NoError(y.T, y.copyKeyToSafe(nil))
	}

	key, err := age.GenerateX25519Identity()
	testcheck.NoError(y.T, err)
	path := filepath.Join(y.Dir, y.newToken()+".backup")
	err = y.as(admin, func(ctx context.Context, c *client.Client) error {
		_, err := backups.Create(ctx, c, y.Credential, path, backups.Extras{}, []age.Recipient{key.Recipient()}, y.Now())
		return err
	})
	if err != nil {
		return err
	}

	file, err := os.ReadFile(path)
	testcheck.NoError(y.T, err)
	y.lastBackup, err = backup.Read(bytes.NewReader(file), key)
	if err != nil {
		y.violated("lost", "the backup cannot be read: %v", err)
	}
	y.backedUp = y.model.save(y.Now())
	return nil
}

// rebuild follows the manual after the loss of the quorum. begin makes one host the only voter.
func (y *year) rebuild(on string, begin func() error) error {
	if _, err := os.Stat(y.nextRootKey()); err == nil {
		return errSkipped // the audit must first find out which root key is current
	}

	// Lose the quorum.
	err := y.heal(nil)
	for _, name := range append(y.voters(), on) {
		err = errors.Join(err, y.powerOff([]string{name}))
	}
	testcheck.NoError(y.T, err)

	delete(y.Levels, on) // this release restores
	y.disturbed = true
	if err := begin(); err != nil {
		y.violated("outage", "the fleet cannot be rebuilt on %s: %v", on, err)
		return err
	}

	// The fleet now has one voter. All other hosts are upgraded to its release.
	for _, name := range yearHosts {
		y.model.set("voter/"+name, yesIf(name == on))
		delete(y.Levels, name)
		if n := y.Nodes[name]; n != nil && n.QuorumRole.Level() < entry.MaxLevel {
			y.stopAgent(name, 0)
		}
	}

	// The new voter must work before the former ones return.
	y.world.Lock()
	y.machines[on].off = false
	y.rebuilt = y.Now()
	y.world.Unlock()
	y.pass(15 * time.Second)
	y.insist("write on the new voter", y.writeAfterRebuild)

	testcheck.NoError(y.T, y.bootAll(nil))
	y.disturbed = false
	y.insist("add voters", func() error { return y.addTwoVoters(on) })
	return nil
}

func (y *year) addTwoVoters(first string) error {
	others := slices.DeleteFunc(slices.Clone(yearHosts), func(name string) bool { return name == first })[:2]

	// Agents start only while time passes in y.pass. A request would wait in vain for a host that is rebooting.
	for _, name := range others {
		if y.Nodes[name] == nil {
			return errors.Join(fmt.Errorf("the agent of %s is not running", name), y.machine(name).startErr)
		}
	}

	return y.withRootKey(func(ctx context.Context, r *voters.Change) error {
		plan, err := r.PlanAdd(ctx, others)
		if plan != nil {
			_, err = r.Commit(ctx, plan, false)
		}

		// Even a change that failed may have taken effect.
		for _, name := range others {
			y.model.allow("voter/"+name, "yes")
			if err == nil {
				y.model.set("voter/"+name, "yes")
			}
		}
		return err
	})
}

// insist repeats what must succeed on a healthy fleet.
func (y *year) insist(what string, do func() error) {
	var err error
	for end := time.Now().Add(3 * time.Minute); time.Now().Before(end) && !y.T.Failed(); {
		y.pass(5 * time.Second)
		if err = do(); err == nil {
			return
		}
	}
	if err != nil {
		y.violated("outage", "cannot %s: %v", what, err)
	}
}

// restoreBackup takes a host, and whether automation is then paused or running.
func (y *year) restoreBackup(args []string) error {
	if y.lastBackup == nil {
		return errSkipped
	}

	on := args[0]
	return y.rebuild(on, func() error {
		testcheck.NoError(y.T, os.RemoveAll(y.DataDir(on+"/quorum")))
		o := enrollment.RestoreOptions{Backup: y.lastBackup, DataDir: y.DataDir(on), Now: y.Now, Dial: y.Hosts[on].DialContext}
		o.File, o.Root = y.RootKey()
		o.Confirm = func(r *enrollment.Recoverable) error {
			r.AutomationPaused = args[1] == "paused"
			return nil
		}

		r, err := enrollment.RestoreFleet(y.T.Context(), o)
		if err != nil {
			return err
		}
		y.model.restore(y.backedUp)
		return o.File.NoteTrust(r.TrustVersion)
	})
}

// recoverQuorum keeps one voter, which may lack what was written since the last audit.
func (y *year) recoverQuorum(args []string) error {
	if !y.model.holds(certainly, "voter/"+args[0], y.lastSync, is("yes")) || y.rebuilt.After(y.lastSync) {
		return errSkipped
	}
	return y.rebuild(args[0], func() error {
		y.model.restore(y.model.save(y.lastSync))
		_, err := y.TryRecover(args[0], false)
		if err != nil && strings.Contains(err.Error(), "this host is out of date") { // it missed a change of the voters
			_, err = y.TryRecover(args[0], true)
		}
		return err
	})
}
