package filecopy

// A destination receives a copy in four steps:
//
//  1. planReplacements (survey.go) looks for conflicts, without writing.
//  2. prepare creates a partial file beside each file that changes. It fills in the chunks that the
//     old file or an interrupted attempt already has.
//  3. fetch (fetch.go) gets the remaining chunks from a sender.
//  4. commit (commit.go) renames the partial files into place.
//
// Meanwhile, other hosts can fetch the chunks that have arrived, through has, open and read.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"sync/atomic"

	"fleet/node/fleet"
	"fleet/node/lib/private"
	"fleet/node/lib/rmtree"
	"fleet/node/system/disk"
	"fleet/node/system/selinux"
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
		removesFile := e.Kind == kindFile && !keepFiles
		if !d.replacesNonFolder(e) && !removesFile {
			continue
		}

		dir, name, err := d.folders.openParent(d.pathOf(e))
		if err != nil {
			continue
		}
		if d.replacesNonFolder(e) {
			_ = rmtree.In(dir, name) // on failure, the next attempt or sweep removes it
		} else {
			_ = dir.Remove(d.partialName(name)) // it may not exist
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

// each calls do for the entries in order.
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

// prepare creates the folders and partial files, and finds the chunks that are already there.
func (d *destination) prepare(ctx context.Context) error {
	labeled := selinux.Enabled()
	return d.each(ctx, func(e *entry, dir *os.Root, name string) error {
		if labeled {
			if _, err := dir.Lstat(name); errors.Is(err, fs.ErrNotExist) {
				d.created = append(d.created, filepath.Join(d.base, cmp.Or(d.rename, e.Path)))
			}
		}

		// A staged folder that a crash left behind may have the files of another copy, so start over.
		if d.replacesNonFolder(e) {
			if err := rmtree.In(dir, name); err != nil {
				return err
			}
		}

		switch {
		case e.Kind == kindFolder && !isFolder(dir, name):
			d.changed++
			return d.want.mkdir(dir, name, e.Mode)
		case e.Kind == kindFile:
			return d.prepareFile(ctx, e, dir, name)
		}
		return nil
	})
}

// prepareFile gives a file a partial file, unless it already has the right content.
func (d *destination) prepareFile(ctx context.Context, e *entry, dir *os.Root, name string) error {
	old, info, err := d.openOld(dir, name)
	if err != nil {
		return err
	}
	replaces := old != nil
	if replaces {
		defer old.Close()
		if d.canKeep(ctx, e, old, info) {
			_ = dir.Remove(d.partialName(name)) // an abandoned copy may have left one
			for c := range d.m.chunksOf(e) {
				d.markPresent(c)
			}
			return nil
		}
	}

	f, err := d.createPartial(e, dir, d.partialName(name), replaces)
	if err != nil {
		return err
	}
	defer f.Close()
	if replaces && !hasPermissions { // Windows has no mode 0600 to protect the partial file, so copy the ACL now
		if err := private.CopyAttributes(old, f); err != nil {
			return err
		}
	}

	if err := d.reuseChunks(ctx, e, dir, f, old); err != nil {
		return err
	}
	return f.Close()
}

// canKeep reports whether an existing file has the right content, and can stay in place.
func (d *destination) canKeep(ctx context.Context, e *entry, old *os.File, info fs.FileInfo) bool {
	// Changing the permissions of a file in place would also change those of its other hard links.
	hasOtherLinks := idOf(info).links != 1
	if hasOtherLinks && d.want.withDefaultsFrom(e, info) != permissionsOf(info) {
		return false
	}
	return info.Size() == e.Size && d.verify(ctx, e, old) == nil
}

// loadChunk reads a chunk from f into d.buffer, and reports whether it has the right checksum. Once
// ctx is canceled, it reads nothing and returns false.
func (d *destination) loadChunk(ctx context.Context, f *os.File, c chunk) bool {
	return ctx.Err() == nil && c.read(f, d.buffer) == nil
}

// reuseChunks finds the chunks of a file that are already on this host, and checks that the rest
// fits on the disk. old is the file that is being replaced, or nil.
func (d *destination) reuseChunks(ctx context.Context, e *entry, dir *os.Root, partial, old *os.File) error {
	// An earlier attempt may have left some chunks in the partial file.
	var missing []chunk
	device := d.partials[e].device
	for c := range d.m.chunksOf(e) {
		if d.loadChunk(ctx, partial, c) {
			d.markPresent(c)
		} else {
			missing = append(missing, c)
			d.needed[device] += c.size
		}
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if err := d.checkSpace(dir, d.needed[device]); err != nil {
		return err
	}

	// Chunks that are unchanged in the old file need not be transferred.
	for _, c := range missing {
		if old != nil && d.loadChunk(ctx, old, c) {
			if err := d.write(partial, c); err != nil {
				return err
			}
			d.needed[device] -= c.size
		}
	}
	return nil
}

// checkSpace fails if a folder's file system has no room for the needed bytes.
func (d *destination) checkSpace(dir *os.Root, needed int64) error {
	space, err := disk.Free(dir.Name())
	known := err == nil && space.Total > 0
	if !known { // a write will report a full disk
		return nil
	}

	// A user's copy can fill the disk up to a small reserve. The file store must stop earlier,
	// before free space counts as low.
	reserve := min(disk.Floor, space.Total/100)
	free := max(0, space.Free-reserve)
	if d.store {
		free = space.Spare()
	}
	if needed > free {
		const mib = 1 << 20
		return fmt.Errorf("not enough disk space: at least %.1f MiB are needed, and %.1f MiB are available",
			float64(needed)/mib, float64(free)/mib)
	}
	return nil
}

// openOld opens the file that a copy replaces; nil if there is none, or it is a link or folder.
func (d *destination) openOld(dir *os.Root, name string) (*os.File, fs.FileInfo, error) {
	info, err := dir.Lstat(name)
	isLinkOrFolder := err == nil && info.Mode()&(fs.ModeSymlink|fs.ModeDir) != 0
	if isLinkOrFolder || errors.Is(err, fs.ErrNotExist) {
		return nil, nil, nil
	}

	f, info, err := openRegular(dir, name, os.O_RDONLY)
	if err != nil {
		return nil, nil, err
	}
	if trusted(info) || idOf(info).uid == d.want.uid {
		return f, info, nil
	}

	// Ignore another user's file in a sticky directory such as /tmp. Otherwise anyone could create
	// the file in advance and become the owner of the new content.
	parent, err := dir.Stat(".")
	if err != nil {
		return nil, nil, errors.Join(err, f.Close())
	}
	if parent.Mode()&fs.ModeSticky != 0 {
		return nil, nil, f.Close()
	}
	return f, info, nil
}

// createPartial creates a partial file. It reuses one from an earlier attempt if no other user
// could have opened it. On Windows, it inherits the folder's ACL unless it replaces a file, which
// may be more private than the folder.
func (d *destination) createPartial(e *entry, dir *os.Root, name string, replaces bool) (*os.File, error) {
	f, info, err := openRegular(dir, name, os.O_RDWR)
	if err == nil {
		isPrivate := trusted(info) && info.Mode() == 0o600 && idOf(info).links == 1
		if isPrivate && info.Size() <= e.Size {
			d.partials[e] = idOf(info)
			return f, nil
		}
		_ = f.Close() // unused
	}

	_ = dir.Remove(name) // if the removal fails, creating the file reports an error
	if replaces {
		f, err = private.CreateIn(dir, name)
	} else {
		f, err = dir.OpenFile(name, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	}
	if err != nil {
		return nil, err
	}

	info, err = f.Stat()
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	d.partials[e] = idOf(info)
	return f, nil
}

// openPartial reopens an entry's partial file, which must still be the one that prepare recorded.
func (d *destination) openPartial(e *entry, dir *os.Root, name string) (*os.File, error) {
	f, info, err := openRegular(dir, d.partialName(name), os.O_RDWR)
	replaced := err == nil && idOf(info) != d.partials[e]
	if replaced || errors.Is(err, fs.ErrNotExist) {
		_ = f.Close() // unused, or nil
		return nil, errors.New("its partial file was removed or replaced during the copy")
	}
	return f, err
}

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
	final, partial := d.paths(&d.m.entries[i])
	if !d.closed.Load() { // after close, a partial file with this name belongs to a later copy
		if f, _, err := openUnchecked(partial); err == nil {
			return f, nil
		}
	}

	f, _, err := openUnchecked(final)
	if at := d.m.entries[i].Path; err != nil && d.staged[at] != "" {
		// The staged folder may have been swapped into place.
		f, _, err = openUnchecked(filepath.Join(d.base, at))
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
