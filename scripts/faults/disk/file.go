package main

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"sync/atomic"
	"syscall"
	"time"
)

// sector is the unit of atomic writes, in bytes.
const sector = 512

// file is a file or directory, with both its visible and its durable state. A write changes the
// visible data at once, and saves the old content of each sector. A sync discards the saved sectors,
// and a power loss puts some of them back. A file is guarded by the mutex that all disks share.
type file struct {
	ino     uint64
	mode    uint32
	changed time.Time

	// The visible state.
	data  []byte
	names map[string]*file // directory entries

	// The state at the last sync.
	syncedSize    int
	syncedSectors map[int][]byte // by sector number; only those that have changed since
	syncedNames   map[string]*file
}

var lastInode atomic.Uint64

func newFile(mode uint32) *file {
	f := &file{ino: lastInode.Add(1) + 1, mode: mode, changed: time.Now()} // 1 is the root of a mount
	if f.isDir() {
		f.names = map[string]*file{}
		f.syncedNames = map[string]*file{}
	}
	return f
}

func (f *file) isDir() bool { return f.mode&syscall.S_IFMT == syscall.S_IFDIR }

// each visits f and all files below it, through both current and synced entries.
func (f *file) each(do func(*file)) {
	seen := map[*file]bool{}
	var visit func(*file)
	visit = func(f *file) {
		if seen[f] {
			return
		}
		seen[f] = true
		do(f)
		for _, names := range []map[string]*file{f.names, f.syncedNames} {
			for _, below := range names {
				visit(below)
			}
		}
	}
	visit(f)
}

func (f *file) sync() {
	f.syncedSize = len(f.data)
	f.syncedSectors = nil
	if f.isDir() {
		f.syncedNames = maps.Clone(f.names)
	}
}

// saveSectors saves the durable content of a byte range that is about to change, and updates the
// modification time.
func (f *file) saveSectors(from, to int) {
	if f.syncedSectors == nil {
		f.syncedSectors = map[int][]byte{}
	}
	for n := from / sector; n*sector < to; n++ {
		if _, saved := f.syncedSectors[n]; saved {
			continue
		}

		old := make([]byte, sector) // zeros beyond the end of the file
		if offset := n * sector; offset < len(f.data) {
			copy(old, f.data[offset:])
		}
		f.syncedSectors[n] = old
	}
	f.changed = time.Now()
}

// growTo pads the data with zeros if it is shorter than size.
func (f *file) growTo(size int) {
	if more := size - len(f.data); more > 0 {
		f.data = append(f.data, make([]byte, more)...)
	}
}

func (f *file) write(b []byte, at int) {
	f.saveSectors(at, at+len(b))
	f.growTo(at + len(b))
	copy(f.data[at:], b)
}

func (f *file) truncate(size int) {
	if size < len(f.data) {
		f.saveSectors(size, len(f.data))
		f.data = f.data[:size]
	} else {
		f.growTo(size)
	}
	f.changed = time.Now()
}

// survivalRates are probabilities that an unsynced sector survives. Each power loss picks one, so
// half of them lose every such sector.
var survivalRates = []float64{0, 0, 0.5, 0.9}

// loseUnsynced simulates a power loss, which a random part of the unsynced changes survives. It
// returns a summary of what was lost.
func (d *disk) loseUnsynced() string {
	random := d.room.random
	keepNames := random.IntN(3) == 0 // one time in three, all changes to directories survive
	survivalRate := survivalRates[random.IntN(len(survivalRates))]

	var directories, sectors, files int
	d.root.each(func(f *file) {
		if !maps.Equal(f.names, f.syncedNames) && !keepNames {
			directories++
			f.names = maps.Clone(f.syncedNames)
		}
		if len(f.syncedSectors) > 0 || f.syncedSize != len(f.data) {
			files++
			sectors += f.revertSectors(survivalRate, random)
		}
	})

	// What has survived is durable.
	d.root.each(func(f *file) { f.sync() })
	return fmt.Sprintf("lost %d sectors in %d files, names in %d directories", sectors, files, directories)
}

// revertSectors reverts each unsynced sector, unless it survives with the given probability. It
// returns how many were lost.
func (f *file) revertSectors(survivalRate float64, random *rand.Rand) (lost int) {
	survives := func() bool { return random.Float64() < survivalRate }

	// A change of size survives or is lost independently of the data.
	size := f.syncedSize
	if survives() {
		size = len(f.data)
	}
	f.growTo(size) // makes room to undo a truncation

	for n := 0; n*sector < size; n++ { // in order, so that a seed is reproducible
		if old, changed := f.syncedSectors[n]; changed && !survives() {
			lost++
			copy(f.data[n*sector:], old)
		}
	}
	f.data = f.data[:size]
	return lost
}
