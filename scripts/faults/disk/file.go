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

// file is a file or directory, with both its visible and its durable state. It is guarded by
// the mutex that all disks share.
type file struct {
	ino     uint64
	mode    uint32
	changed time.Time

	data  []byte
	size  int              // size at the last sync
	dirty map[int][]byte   // durable content of the sectors changed since the last sync
	names map[string]*file // directory entries
	known map[string]*file // directory entries at the last sync
}

var lastInode atomic.Uint64

func newFile(mode uint32) *file {
	f := &file{ino: lastInode.Add(1) + 1, mode: mode, changed: time.Now()} // 1 is the root of a mount
	if f.isDir() {
		f.names = map[string]*file{}
		f.known = map[string]*file{}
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
		for _, names := range []map[string]*file{f.names, f.known} {
			for _, below := range names {
				visit(below)
			}
		}
	}
	visit(f)
}

func (f *file) sync() {
	f.size = len(f.data)
	f.dirty = nil
	if f.isDir() {
		f.known = maps.Clone(f.names)
	}
}

// touch saves the durable content of a byte range before it changes.
func (f *file) touch(from, to int) {
	if f.dirty == nil {
		f.dirty = map[int][]byte{}
	}
	for at := from / sector; at*sector < to; at++ {
		if _, ok := f.dirty[at]; !ok {
			old := make([]byte, sector)
			if at*sector < len(f.data) {
				copy(old, f.data[at*sector:])
			}
			f.dirty[at] = old
		}
	}
	f.changed = time.Now()
}

func (f *file) write(b []byte, at int) {
	f.touch(at, at+len(b))
	if more := at + len(b) - len(f.data); more > 0 {
		f.data = append(f.data, make([]byte, more)...)
	}
	copy(f.data[at:], b)
}

func (f *file) truncate(size int) {
	if size < len(f.data) {
		f.touch(size, len(f.data))
		f.data = f.data[:size]
	} else {
		f.data = append(f.data, make([]byte, size-len(f.data))...)
	}
	f.changed = time.Now()
}

// survivalRates are probabilities that an unsynced sector survives. Each power loss picks one.
var survivalRates = []float64{0, 0, 0.5, 0.9}

// reveal simulates the state after a power loss. A random part of the unsynced changes survives.
func (d *disk) reveal() string {
	random := d.room.random
	keepNames := random.IntN(3) == 0
	keep := survivalRates[random.IntN(len(survivalRates))]

	var names, sectors, files int
	d.root.each(func(f *file) {
		if !maps.Equal(f.names, f.known) && !keepNames {
			names++
			f.names = maps.Clone(f.known)
		}
		if len(f.dirty) > 0 || f.size != len(f.data) {
			files++
			sectors += f.reveal(keep, random)
		}
	})

	// What has survived is durable.
	d.root.each(func(f *file) { f.sync() })
	return fmt.Sprintf("lost %d sectors in %d files, names in %d directories", sectors, files, names)
}

// reveal reverts each unsynced sector, unless it survives with the probability keep. It returns how
// many were lost.
func (f *file) reveal(keep float64, random *rand.Rand) (lost int) {
	size := f.size
	if random.Float64() < keep {
		size = len(f.data)
	}
	f.data = append(f.data, make([]byte, max(0, size-len(f.data)))...)

	for at := 0; at*sector < size; at++ { // in order, so that a seed is reproducible
		if old, ok := f.dirty[at]; ok && random.Float64() >= keep {
			lost++
			copy(f.data[at*sector:], old)
		}
	}
	f.data = f.data[:size]
	return lost
}
