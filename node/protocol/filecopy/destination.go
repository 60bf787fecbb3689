package filecopy

// A destination receives a copy in four steps:
//
//  1. planReplacements (survey.go) looks for conflicts, without writing.
//  2. prepare (prepare.go) creates a partial file beside each file that changes. It fills in the
//     chunks that the old file or an interrupted attempt already has.
//  3. fetch (fetch.go) gets the remaining chunks from a sender.
//  4. commit (commit.go) renames the partial files into place.
//
// Meanwhile, other hosts can fetch the chunks that have arrived, through has, open and read.

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"sync/atomic"

	"fleet/node/fleet"
	"fleet/node/lib/rmtree"
)

// partialPrefix is the name prefix of a file that is being received. The file is created next
// to its destination, so that it can be renamed into place. The leading dot keeps include
// patterns such as *.conf from matching it.
const partialPrefix = ".fleet-partial-"

// destination receives the files of a manifest into a folder. Only has, open and read may be
// called concurrently.
type destination struct {
	m       *Manifest
	base    string
	rename  string      // the new name of a single file
	writer  string      // distinguishes the partial files of hosts that share a file system
	store   bool        // the files go to the host's own file store, and not to a path that the user chose
	want    permissions // the owner and mode that the user asked for
	omitted *omissions  // set for a collection; if nil, all files are required

	deletion *deletion // nil without --delete
	report   *Report   // gets the notes; nil for a collection

	// A folder that replaces a file or link is built under a partial name, so that a failed copy
	// keeps the old one. staged has the temporary paths of such folders and their contents.
	staged map[string]string

	folders  cursor
	buffer   []byte
	partials map[*entry]fileID // the partial file of each entry whose content changes
	needed   map[uint64]int64  // bytes still to write, by device
	changed  int               // number of changed entries
	created  []string          // paths of the new entries, if they need SELinux labels

	have    []atomic.Bool // by chunk
	closed  atomic.Bool
	present func(bytes int64)
}

// newDestination takes over base. present is called for each chunk that is found or received.
func newDestination(m *Manifest, base *os.Root, want permissions, present func(bytes int64)) *destination {
	return &destination{
		m:        m,
		base:     filepath.Clean(base.Name()),
		want:     want,
		folders:  cursor{open: []*os.Root{base}},
		buffer:   make([]byte, m.ChunkSize),
		partials: map[*entry]fileID{},
		needed:   map[uint64]int64{},
		have:     make([]atomic.Bool, m.chunks),
		present:  present,
	}
}

// close releases the folders, which would keep a file system from being unmounted. Unless err
// permits resuming, it removes the partial files.
func (d *destination) close(err error) {
	if err != nil {
		d.cleanUp(resumable(err))
	}

	d.closed.Store(true)
	d.folders.closeFrom(0)
	d.buffer = nil
	d.partials = nil
}

// cleanUp removes the staged folders of a failed copy, and its partial files unless keepFiles is set.
func (d *destination) cleanUp(keepFiles bool) {
	for i := range d.m.entries {
		e := &d.m.entries[i]
		switch {
		case d.replacesNonFolder(e):
			if dir, name, err := d.folders.openParent(d.pathOf(e)); err == nil {
				_ = rmtree.In(dir, name) // on failure, the next attempt or sweep removes it
			}
		case e.Kind == kindFile && !keepFiles:
			if dir, name, err := d.folders.openParent(d.pathOf(e)); err == nil {
				_ = dir.Remove(d.partialName(name)) // it may not exist
			}
		}
	}
}

func resumable(err error) bool {
	return Retryable(err) || errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded)
}

// pathOf returns the path below d.base at which an entry is written: the new name of a single file,
// a temporary path in a staged folder, or else its path in the manifest.
func (d *destination) pathOf(e *entry) string {
	return cmp.Or(d.rename, d.staged[e.Path], e.Path)
}

// replacesNonFolder reports whether an entry is a folder that replaces a file or link. That is the top of a
// staged tree, whose own parent is not staged.
func (d *destination) replacesNonFolder(e *entry) bool {
	return d.staged[e.Path] != "" && d.staged[path.Dir(e.Path)] == ""
}

// partialName returns the name of a file's partial file. It is the same in every attempt, so that
// a copy can resume, and its length does not depend on the name.
func (d *destination) partialName(name string) string {
	const hexDigits = 24
	digest := fleet.Sum([]byte(d.writer + "/" + name))
	return partialPrefix + digest.String()[:hexDigits] + "~"
}

// paths returns the whole paths of an entry and of its partial file.
func (d *destination) paths(e *entry) (final, partial string) {
	final = filepath.Join(d.base, d.pathOf(e))
	return final, filepath.Join(filepath.Dir(final), d.partialName(filepath.Base(final)))
}

// each calls do for the entries in order, with the open folder that contains the entry and its name
// in that folder. It stops at the first error, and adds the entry's path to it.
func (d *destination) each(ctx context.Context, do func(e *entry, dir *os.Root, name string) error) error {
	for i := range d.m.entries {
		e := &d.m.entries[i]
		dir, name, err := d.folders.openParent(d.pathOf(e))
		if err != nil {
			return err
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if e.omitted {
			continue
		}

		err = do(e, dir, name)
		if errors.As(err, new(sourceError)) { // not a problem with the local path
			return err
		}
		if err != nil {
			return pathError(dir, name, err)
		}
	}
	return nil
}

// openPartial reopens an entry's partial file, which must still be the one that prepare recorded.
func (d *destination) openPartial(e *entry, dir *os.Root, name string) (*os.File, error) {
	f, info, err := openRegular(dir, d.partialName(name), os.O_RDWR)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, errPartialLost
	}
	if err != nil {
		return nil, err
	}
	if idOf(info) != d.partials[e] {
		_ = f.Close() // unused
		return nil, errPartialLost
	}
	return f, nil
}

var errPartialLost = errors.New("its partial file was removed or replaced during the copy")

func (d *destination) verify(ctx context.Context, e *entry, f *os.File) error {
	for c := range d.m.chunksOf(e) {
		if err := errors.Join(ctx.Err(), c.read(f, d.buffer)); err != nil {
			return err
		}
	}
	return nil
}

// write writes a chunk to f. The caller has loaded it into d.buffer, and verified it.
func (d *destination) write(f *os.File, c chunk) error {
	_, err := f.WriteAt(d.buffer[:c.size], c.offset)
	if err == nil {
		d.markPresent(c)
	}
	return err
}

// markPresent makes a chunk available to peers, and reports the progress.
func (d *destination) markPresent(c chunk) {
	d.have[c.number].Store(true)
	d.present(c.size)
}

func (d *destination) has(chunk int) bool { return d.have[chunk].Load() }

// open opens a file for a peer, before or after it gets its final name.
func (d *destination) open(i int) (*os.File, error) {
	e := &d.m.entries[i]
	final, partial := d.paths(e)
	if !d.closed.Load() { // after close, a partial file with this name belongs to a later copy
		if f, _, err := openUnchecked(partial); err == nil {
			return f, nil
		}
	}

	f, _, err := openUnchecked(final)
	if err != nil && d.staged[e.Path] != "" {
		// The staged folder may have been swapped into place.
		f, _, err = openUnchecked(filepath.Join(d.base, e.Path))
	}
	return f, err
}

// read reads a chunk for a peer. Once the copy has finished, users may edit the files, so a
// checksum mismatch is reported as a change instead of corruption.
func (d *destination) read(_ int, f *os.File, c chunk, buffer []byte) error {
	err := c.read(f, buffer)
	if errors.Is(err, errMismatch) && d.closed.Load() {
		return errors.New("the file has changed since it was copied")
	}
	return err
}
