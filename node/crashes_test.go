package node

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

// crashState lets a simulation kill hosts at exact failpoints, either like kill -9 or like a
// power cut, which loses unsynced data.
//
// Unlike a real host's, a killed host's goroutines keep running briefly. They have no effect:
// the network is down, child processes are not counted, and the journal is restored to its
// state at the kill before the host restarts. Any writes to a voter's Raft store in that time
// could also have happened before the kill.
type crashState struct {
	hook    func(name string, p failpoint.Point, id fleet.CommandID) // called at each failpoint; may be nil
	dead    map[string]bool
	synced  map[string]int64             // size of each host's journal at its last sync
	image   map[string][]byte            // journals of dead hosts
	reached map[string][]failpoint.Point // failpoints reached, in order, by command and host
}

func newCrashState() crashState {
	return crashState{
		dead: map[string]bool{}, synced: map[string]int64{}, image: map[string][]byte{}, reached: map[string][]failpoint.Point{},
	}
}

// atPoint is the failpoint hook of every simulated host.
func (b *simulation) atPoint(name string, p failpoint.Point, id fleet.CommandID) {
	b.mu.Lock()
	if p == "" || b.crashState.dead[name] {
		b.mu.Unlock()
		return
	}
	key := string(id) + " " + name
	b.crashState.reached[key] = append(b.crashState.reached[key], p)
	hook := b.crashState.hook
	b.mu.Unlock()
	if hook != nil {
		hook(name, p, id)
	}
}

// reached returns the failpoints that a command reached on a host before it was killed.
func (b *simulation) reached(id fleet.CommandID, name string) []failpoint.Point {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Clone(b.crashState.reached[string(id)+" "+name])
}

func (b *simulation) sync(name string, f *os.File) error {
	if err := f.Sync(); err != nil {
		return err
	}
	info, err := f.Stat()
	if err != nil || info.IsDir() { // loss of directory entries is not simulated
		return err
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.crashState.synced[name] = info.Size()
	return nil
}

func (b *simulation) journalPath(name string) string { return filepath.Join(b.data(name), "journal") }

// onFailpoint sets the function to call at every failpoint.
func (b *simulation) onFailpoint(f func(name string, p failpoint.Point, id fleet.CommandID)) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.crashState.hook = f
}

// killNow kills a host immediately. It may be called from the host's own goroutines.
//
// Closing its ports starts an orderly shutdown, which would journal results that a killed host
// never writes. Holding the lock stops those writes in atPoint until the journal is copied.
func (b *simulation) killNow(n *Node, name string, powerCut bool) error {
	defer n.life.End(lifecycle.ErrStopped)
	b.mu.Lock()
	defer b.mu.Unlock()
	b.hosts[name].Down()
	b.crashState.dead[name] = true
	image, err := os.ReadFile(b.journalPath(name))
	if err != nil {
		return err
	}
	if powerCut {
		image = image[:min(int64(len(image)), b.crashState.synced[name])]
	}
	b.crashState.image[name] = image
	return nil
}

// reap waits for a killed host to stop, and restores its disk to the state at the kill.
func (b *simulation) reap(name string) {
	b.t.Helper()
	n := b.nodes[name]
	select {
	case <-n.Done():
	case <-time.After(5 * time.Minute):
		b.t.Fatalf("%s has not stopped", name)
	}
	b.gone(name)
	b.mu.Lock()
	image := b.crashState.image[name]
	b.mu.Unlock()
	for _, path := range []string{b.journalPath(name), b.imagePath(name)} {
		if err := os.WriteFile(path, image, 0o600); err != nil {
			b.t.Fatal(err)
		}
	}
	// The goroutines of the killed host may have noted a later size.
	if err := os.RemoveAll(b.journalPath(name) + ".size"); err != nil {
		b.t.Fatal(err)
	}
	b.hosts[name].Up()
}

func (b *simulation) imagePath(name string) string { return filepath.Join(b.dir, name+".image") }

// journalAtKill returns a command's journal entry as of the host's last kill.
func (b *simulation) journalAtKill(id fleet.CommandID, name string) journal.Entry {
	b.t.Helper()
	j, err := journal.Open(b.imagePath(name))
	if err != nil {
		b.t.Fatal(err)
	}
	e, _ := j.Lookup(journal.Key{Command: id, Attempt: 1})
	if err := j.Close(); err != nil {
		b.t.Fatal(err)
	}
	return e
}

// revive marks a killed host as alive again.
func (b *simulation) revive(name string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.crashState.dead, name)
}
