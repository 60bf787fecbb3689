package filecopy

// This file is the last step of a copy. By now, the new content of each changed file is in a partial
// file next to it (d.partials), which a rename puts in place atomically. A folder that replaces a
// file or link is staged: it is filled under a temporary name, and swapped in last.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"fleet/node/lib/private"
	"fleet/node/system/selinux"
)

// syncsAtOnce is the number of concurrent fsync calls. Concurrency lets the file system batch
// those of small files.
const syncsAtOnce = 16

var errDamaged = errors.New("the received data was altered on this host's disk")

// commit replaces the old files. It first verifies and syncs all new ones, so that a failure
// is unlikely to leave a mixture.
func (d *destination) commit(ctx context.Context) error {
	if err := d.syncPartials(ctx); err != nil {
		return err
	}

	// From here on, a cancellation would leave a mixture of old and new files.
	ctx = context.WithoutCancel(ctx)
	if err := d.replaceAll(ctx); err != nil {
		return err
	}
	if d.changed == 0 {
		return nil
	}

	err := d.syncFolders(ctx)
	if err == nil {
		err = d.swapAll()
	}
	labelErr := selinux.LabelNew(d.created...) // even after an error, since files are already in place
	return cmp.Or(err, labelErr)
}

// syncPartials verifies the partial files, sets their attributes, and flushes them to disk.
func (d *destination) syncPartials(ctx context.Context) error {
	var syncs errgroup.Group
	syncs.SetLimit(syncsAtOnce)
	err := d.each(ctx, func(e *entry, dir *os.Root, name string) error {
		if _, changes := d.partials[e]; !changes {
			return nil
		}
		f, err := d.openPartial(e, dir, name)
		if err != nil {
			return err
		}

		// The background task also closes f, so it starts even if finishPartial fails.
		finishErr := d.finishPartial(ctx, e, dir, name, f)
		syncs.Go(func() error {
			syncErr := f.Sync()
			closeErr := f.Close()
			return pathError(dir, name, errors.Join(syncErr, closeErr))
		})
		return finishErr
	})
	return errors.Join(err, syncs.Wait(), ctx.Err())
}

// replaceAll puts each entry in place, and counts the changes.
func (d *destination) replaceAll(ctx context.Context) error {
	replaced := 0
	err := d.each(ctx, func(e *entry, dir *os.Root, name string) error {
		changed, err := d.replace(ctx, e, dir, name)
		if changed && err == nil {
			replaced++
		}
		return err
	})
	d.changed += replaced

	if err != nil && replaced > 0 {
		return fmt.Errorf("stopped after changing %d of the files: %w", replaced, err)
	}
	return err
}

// syncFolders makes the renames durable.
func (d *destination) syncFolders(ctx context.Context) error {
	synced := map[string]bool{}
	return d.each(ctx, func(e *entry, dir *os.Root, _ string) error {
		if synced[path.Dir(e.Path)] {
			return nil
		}
		synced[path.Dir(e.Path)] = true
		return private.SyncRoot(dir)
	})
}

// swapAll puts the staged folders in place.
func (d *destination) swapAll() error {
	for i := range d.m.entries {
		e := &d.m.entries[i]
		if !d.replacesNonFolder(e) {
			continue
		}
		if err := d.swap(e); err != nil {
			return err
		}
	}
	return nil
}

// swap replaces a file or link with its staged folder.
func (d *destination) swap(e *entry) error {
	dir, name, err := d.folders.openParent(e.Path)
	if err != nil {
		return err
	}
	if err := dir.Remove(name); err != nil {
		return pathError(dir, name, err)
	}

	renameErr := dir.Rename(path.Base(d.pathOf(e)), name)
	syncErr := private.SyncRoot(dir)
	return pathError(dir, name, cmp.Or(renameErr, syncErr))
}

// finishPartial verifies a complete partial file, and gives it its final attributes.
func (d *destination) finishPartial(ctx context.Context, e *entry, dir *os.Root, name string, f *os.File) error {
	if err := f.Truncate(e.Size); err != nil {
		return err
	}

	// The host's file store names each file by its SHA-256, which checkName verifies. A stored file
	// keeps mode 0600, and its time of arrival.
	if d.store {
		return checkName(name, f)
	}
	if err := d.verify(ctx, e, f); errors.Is(err, errMismatch) {
		return errDamaged
	} else if err != nil {
		return err
	}

	// The new file inherits the attributes of the one that it replaces, if there is one.
	old, info, err := d.openOld(dir, name)
	if err != nil {
		return err
	}
	if old != nil {
		if err := errors.Join(private.CopyAttributes(old, f), old.Close()); err != nil {
			return err
		}
	}
	if err := dir.Chtimes(d.partialName(name), time.Time{}, time.Unix(e.Modified, 0)); err != nil {
		return err
	}

	want := d.want.withDefaultsFrom(e, info)
	want.mode &= 0o777 // new content must not inherit the old file's setuid and setgid bits
	return want.apply(f)
}

// replace puts one entry in place, and reports whether that changed anything.
func (d *destination) replace(ctx context.Context, e *entry, dir *os.Root, name string) (changed bool, err error) {
	// A file or link cannot be renamed over a folder.
	if e.Kind != kindFolder && isFolder(dir, name) {
		if err := d.removeReplacedFolder(ctx, e, dir, name); err != nil {
			return false, err
		}
	}

	partial := d.partialName(name)
	_, hasNewContent := d.partials[e]
	switch {
	case hasNewContent:
		return true, renamePartial(dir, partial, name)
	case e.Kind == kindLink:
		return replaceLink(dir, partial, name, e.Target)
	default:
		return d.updatePermissions(e, dir, name)
	}
}

// removeReplacedFolder removes the folder in an entry's place. Without --delete, it must be empty.
func (d *destination) removeReplacedFolder(ctx context.Context, e *entry, dir *os.Root, name string) error {
	var contentsErr error
	if d.deletion != nil {
		_, contentsErr = d.deletion.removeContents(ctx, dir, name, e.Path)
	}
	removeErr := dir.Remove(name)
	return cmp.Or(contentsErr, removeErr) // the first explains why the folder is not empty
}

func renamePartial(dir *os.Root, partial, name string) error {
	err := dir.Rename(partial, name)
	if errors.Is(err, syscall.EBUSY) {
		return errors.New("it is a mount point, which cannot be replaced atomically")
	}
	return err
}

// replaceLink makes name a symbolic link to target, unless it already is one.
func replaceLink(dir *os.Root, partial, name, target string) (changed bool, _ error) {
	if current, err := dir.Readlink(name); err == nil && current == target {
		return false, nil
	}

	// A link cannot be edited, so create a new one and rename it over the old.
	_ = dir.Remove(partial) // left by a crash, if any
	if err := dir.Symlink(target, partial); err != nil {
		return false, err
	}
	return true, dir.Rename(partial, name)
}

// updatePermissions sets the owner and mode of a folder, or of a file whose content is already right.
func (d *destination) updatePermissions(e *entry, dir *os.Root, name string) (changed bool, _ error) {
	f, info, err := openExisting(dir, name, e.Kind)
	if err != nil {
		return false, err
	}
	defer f.Close()

	want := d.want.withDefaultsFrom(e, info)
	if !hasPermissions || want == permissionsOf(info) {
		return false, nil
	}
	if e.Kind == kindFile && idOf(info).links > 1 { // the change would affect the other links
		return false, errReplaced
	}

	if want.hasOwnerOf(info) {
		want.uid, want.gid = unset, unset // even a chown to the same owner drops file capabilities
	}
	return true, want.apply(f)
}

func openExisting(dir *os.Root, name string, kind byte) (*os.File, fs.FileInfo, error) {
	if kind == kindFile {
		return openRegular(dir, name, os.O_RDONLY)
	}

	child, err := openChild(dir, name)
	if err != nil {
		return nil, nil, err
	}
	defer child.Close()
	info, err := child.Stat(".")
	if err != nil {
		return nil, nil, err
	}
	f, err := child.Open(".")
	return f, info, err
}
