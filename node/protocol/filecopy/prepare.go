package filecopy

// This file prepares a destination before any data is transferred. New content never goes straight
// into a file: it is written to a "partial file" beside it, which is renamed into place at the end.
//
// The manifest has a checksum for each chunk of a file. A chunk is not transferred if it is already
// in the partial file of an interrupted attempt, or at the same offset in the old file.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"fleet/node/lib/private"
	"fleet/node/lib/rmtree"
	"fleet/node/system/disk"
	"fleet/node/system/immutable"
	"fleet/node/system/selinux"
)

// prepare creates the folders and partial files, and finds the chunks that are already there.
func (d *destination) prepare(ctx context.Context) error {
	needsLabels := selinux.Enabled()
	return d.each(ctx, func(e *entry, dir *os.Root, name string) error {
		// commit gives new entries their SELinux labels, and can no longer tell which ones are new.
		if needsLabels {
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

		// Fail before any data is sent, and before other files are replaced.
		if immutable.Check(filepath.Join(dir.Name(), name)) != nil {
			return syscall.EPERM // pathError names the cause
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
	return d.hasContent(ctx, e, old, info)
}

// hasContent reports whether an existing file has the content of an entry.
func (d *destination) hasContent(ctx context.Context, e *entry, old *os.File, info fs.FileInfo) bool {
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
	if f, id := openReusablePartial(dir, name, e.Size); f != nil {
		d.partials[e] = id
		return f, nil
	}

	_ = dir.Remove(name) // if the removal fails, creating the file reports an error
	var f *os.File
	var err error
	if replaces {
		f, err = private.CreateIn(dir, name)
	} else {
		f, err = dir.OpenFile(name, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	}
	if err != nil {
		return nil, err
	}

	info, err := f.Stat()
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	d.partials[e] = idOf(info)
	return f, nil
}

// openReusablePartial opens the partial file of an earlier attempt. It returns nil if there is none,
// if it is too large, or if another user could have opened it.
func openReusablePartial(dir *os.Root, name string, finalSize int64) (*os.File, fileID) {
	f, info, err := openRegular(dir, name, os.O_RDWR)
	if err != nil {
		return nil, fileID{}
	}

	isPrivate := trusted(info) && info.Mode() == 0o600 && idOf(info).links == 1
	if !isPrivate || info.Size() > finalSize {
		_ = f.Close() // unused
		return nil, fileID{}
	}
	return f, idOf(info)
}
