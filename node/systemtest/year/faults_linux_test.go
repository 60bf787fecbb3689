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
	{name: "isolate", weight: 3, arguments: anyHost, do: disturbing(func(y *year, args []string) error {
		y.Net.Isolate(y.Hosts[args[0]])
		return nil
	})},
	{name: "cut", weight: 2, arguments: anyHost + " " + anyHost, do: disturbing(func(y *year, args []string) error {
		if args[0] == args[1] {
			return errSkipped
		}
		y.Net.CutOneWay(y.Hosts[args[0]], y.Hosts[args[1]])
		return nil
	})},
	{name: "fill", weight: 2, arguments: anyHost, do: disturbing((*year).fill)},
	{name: "skew", weight: 2, arguments: anyHost + " 10m|-10m|50h|-50h", do: disturbing((*year).skewOne)},
	{name: "clone", weight: 1, arguments: anyHost, do: disturbing((*year).startClone)},
	{name: "heal", weight: 5, do: (*year).heal, always: true},
	{name: "restore", weight: 2, arguments: anyHost + " paused|running", do: (*year).restoreBackup},
	{name: "recover", weight: 1, arguments: anyHost, do: (*year).recoverQuorum},
	{name: "safe", weight: 1, do: (*year).copyKeyToSafe},
	{name: "blackout", weight: 3, arguments: anyHost + " once|twice", do: (*year).restoreInBlackout},
}

func disturbing(do func(*year, []string) error) func(*year, []string) error {
	return func(y *year, args []string) error {
		y.disturbed = true
		return do(y, args)
	}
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
	image, full := y.image(name), y.diskSpace(name).Bavail == 0
	y.world.Lock()
	m.off, m.downByFleet = true, false
	y.world.Unlock()
	m.newBoot()
	if m.wentDown(); y.Nodes[name] == nil {
		return nil
	}
	if synced, ok := y.SyncedJournalSize(name); ok {
		image.files["journal"] = image.files["journal"][:min(int64(len(image.files["journal"])), synced)]
	}
	y.Crash(name)
	if y.writeImage(name, image); full {
		return y.fill(args)
	}
	return nil
}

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
	if y.Hosts["copy"] != nil {
		return errSkipped
	}
	y.PrepareDisk(y.DataDir("copy"))
	y.writeImage("copy", y.image(args[0]))
	y.EditMachine("copy", sim.MovedToAnotherMachine)
	y.Hosts["copy"], y.Levels["copy"] = y.Net.Host(fmt.Sprint("10.0.1.", len(y.machines))), y.Levels[args[0]]
	y.SetSkew("copy", time.Until(y.Now()))
	y.world.Lock()
	defer y.world.Unlock()
	original, m := y.machines[args[0]], newMachine(y, "copy")
	m.host, m.level, m.summary, m.files = original.host, original.level, original.summary, maps.Clone(original.files)
	for _, r := range original.runs { // the copy continues what the disk has left to do
		m.runs = append(m.runs, &jobRun{job: r.job, command: r.command, began: r.began, boot: -1, rebooting: r.rebooting})
	}
	y.machines["copy"], m.drained = m, original.drained
	return nil
}

// heal ends all faults, except that hosts stay off.
func (y *year) heal([]string) (err error) {
	y.Net.HealAll()
	y.setClocks()
	if y.Hosts["copy"] != nil {
		err = y.powerOff([]string{"copy"})
		delete(y.Hosts, "copy")
		y.world.Lock()
		y.machines["copy "+y.newToken()] = y.machines["copy"] // its runs still count
		delete(y.machines, "copy")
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
	if err := y.as(admin, func(ctx context.Context, c *client.Client) error {
		_, err := backups.Create(ctx, c, y.Credential, path, backups.Extras{}, []age.Recipient{key.Recipient()}, y.Now())
		return err
	}); err != nil {
		return err
	}
	file, err := os.ReadFile(path)
	testcheck.NoError(y.T, err)
	if y.lastBackup, err = backup.Read(bytes.NewReader(file), key); err != nil {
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
	for _, name := range yearHosts {
		y.model.set("voter/"+name, map[bool]string{true: "yes"}[name == on])
		if delete(y.Levels, name); y.Nodes[name] != nil && y.Nodes[name].QuorumRole.Level() < entry.MaxLevel {
			y.stopAgent(name, 0)
		}
	}
	y.world.Lock()
	y.machines[on].off, y.rebuilt = false, y.Now()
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
	return y.withRootKey(func(ctx context.Context, r *voters.Change) error {
		plan, err := r.PlanAdd(ctx, others)
		if plan != nil {
			_, err = r.Commit(ctx, plan, false)
		}
		for _, name := range others {
			if y.model.allow("voter/"+name, "yes"); err == nil {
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

func (y *year) restoreBackup(args []string) error {
	if y.lastBackup == nil {
		return errSkipped
	}
	on := args[0]
	return y.rebuild(on, func() error {
		testcheck.NoError(y.T, os.RemoveAll(y.DataDir(on+"/quorum")))
		o := enrollment.RestoreOptions{Backup: y.lastBackup, DataDir: y.DataDir(on), Now: y.Now, Dial: y.Hosts[on].DialContext}
		o.File, o.Root = y.RootKey()
		o.Confirm = func(r *enrollment.Recoverable) error { r.AutomationPaused = args[1] == "paused"; return nil }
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
