package sim

// This file kills hosts at exact failpoints, either like kill -9 or like a power cut, which loses
// unsynced data.
//
// Unlike a real host's, a killed host's goroutines keep running briefly. They have no effect:
// the network is down, child processes are not counted, and the journal is restored to its
// state at the kill before the host restarts. Any writes to a voter's Raft store in that time
// could also have happened before the kill.

import (
	"os"
	"path/filepath"
	"slices"
	"time"

	"fleet/node/command/journal"
	"fleet/node/fleet"
	"fleet/node/lib/failpoint"
	"fleet/node/lib/lifecycle"
)

// A FailpointHook is called on a host's own goroutine when a command reaches a failpoint there.
type FailpointHook func(name string, p failpoint.Point, id fleet.CommandID)

// killState has what TryKill and Reap need to know about each host.
type killState struct {
	hook    FailpointHook // may be nil
	reached map[Target][]failpoint.Point

	dead       map[string]bool
	syncedSize map[string]int64  // of the journal, at its last sync
	journals   map[string][]byte // as they were at the kill
}

func newKillState() killState {
	return killState{
		reached:    map[Target][]failpoint.Point{},
		dead:       map[string]bool{},
		syncedSize: map[string]int64{},
		journals:   map[string][]byte{},
	}
}

// OnFailpoint sets the function to call at every failpoint. nil removes it.
func (f *Fleet) OnFailpoint(hook FailpointHook) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.kills.hook = hook
}

// FailpointsReached returns the failpoints that a command reached on a living host, in order.
func (f *Fleet) FailpointsReached(id fleet.CommandID, name string) []failpoint.Point {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.kills.reached[Target{id, name}])
}

// atFailpoint is node.Config.At of every host.
func (f *Fleet) atFailpoint(name string, p failpoint.Point, id fleet.CommandID) {
	f.mu.Lock()
	if p == "" || f.kills.dead[name] {
		f.mu.Unlock()
		return
	}
	target := Target{id, name}
	f.kills.reached[target] = append(f.kills.reached[target], p)
	hook := f.kills.hook
	f.mu.Unlock()

	// The lock is released, because the hook may call TryKill.
	if hook != nil {
		hook(name, p, id)
	}
}

// syncJournal is node.Config.Sync of every host. It notes how much of the journal survives a power cut.
func (f *Fleet) syncJournal(name string, file *os.File) error {
	if err := file.Sync(); err != nil {
		return err
	}
	info, err := file.Stat()
	if err != nil || info.IsDir() { // loss of directory entries is not simulated
		return err
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	f.kills.syncedSize[name] = info.Size()
	return nil
}

// SyncedJournalSize returns the size of a host's journal at its last sync, or false if it has had none.
func (f *Fleet) SyncedJournalSize(name string) (size int64, synced bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	size, synced = f.kills.syncedSize[name]
	return size, synced
}

// TryKill kills a host immediately. A FailpointHook may call it. The test must then call Reap.
//
// Closing the host's ports starts an orderly shutdown, which would journal results that a killed
// host never writes. Holding the lock stops those writes in atFailpoint until the journal is copied.
func (f *Fleet) TryKill(n *Node, name string, powerCut bool) error {
	defer n.Lifecycle.End(lifecycle.ErrStopped)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.Hosts[name].Down()
	f.kills.dead[name] = true

	content, err := os.ReadFile(f.journalPath(name))
	if err != nil {
		return err
	}
	if powerCut {
		content = content[:min(int64(len(content)), f.kills.syncedSize[name])]
	}
	f.kills.journals[name] = content
	return nil
}

// Reap waits for a killed host to stop, and restores its disk to the state at the kill.
func (f *Fleet) Reap(name string) {
	f.T.Helper()
	select {
	case <-f.Nodes[name].Done():
	case <-time.After(5 * time.Minute):
		f.T.Fatalf("%s still runs five minutes after the kill, want it stopped", name)
	}
	f.Forget(name)

	f.mu.Lock()
	content := f.kills.journals[name]
	f.mu.Unlock()
	for _, path := range []string{f.journalPath(name), f.journalCopyPath(name)} {
		f.must(os.WriteFile(path, content, 0o600), "restore the journal of "+name)
	}

	// The goroutines of the killed host may have noted a later size.
	f.must(os.RemoveAll(f.journalPath(name)+".size"), "remove the journal size of "+name)
	f.Hosts[name].Up()
}

// JournalAtKill returns a command's journal entry as of a host's last kill, or the zero value.
func (f *Fleet) JournalAtKill(id fleet.CommandID, name string) journal.Entry {
	f.T.Helper()
	copied, err := journal.Open(f.journalCopyPath(name))
	f.must(err, "open the journal that "+name+" left")

	found, _ := copied.Lookup(journal.Key{Command: id, Attempt: 1})
	f.must(copied.Close(), "close the journal that "+name+" left")
	return found
}

// revive lets the failpoints and processes of a killed host count again.
func (f *Fleet) revive(name string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.kills.dead, name)
}

func (f *Fleet) journalPath(name string) string { return filepath.Join(f.DataDir(name), "journal") }

func (f *Fleet) journalCopyPath(name string) string { return filepath.Join(f.Dir, name+".image") }
