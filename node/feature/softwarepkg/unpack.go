package softwarepkg

// This file unpacks the ZIP archive of a package. It writes through an os.Root, so that no entry can
// escape from the folder.

import (
	"archive/zip"
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"

	"fleet/node/spec/distributor"
	"fleet/node/system/disk"
)

// unpack writes the content of an archive to a new folder.
func unpack(ctx context.Context, archive, dir string) error {
	z, err := zip.OpenReader(archive)
	if err != nil {
		return err
	}
	defer z.Close() //nolint:errcheck // only read

	size, err := distributor.CheckArchive(&z.Reader)
	if err != nil {
		return err
	}
	space, err := disk.Free(filepath.Dir(archive))
	if err != nil {
		return err
	}
	if size > space.Free-disk.Floor {
		mebibytes := (size >> 20) + 1 // rounded up
		return fmt.Errorf("not enough disk space for %d MiB in %s", mebibytes, dir)
	}

	if err := os.Mkdir(dir, 0o755); err != nil {
		return err
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close() //nolint:errcheck // a directory handle has nothing to flush

	for _, f := range z.File {
		if err := unpackEntry(ctx, root, f); err != nil {
			return fmt.Errorf("%.200s: %w", f.Name, err)
		}
	}
	return nil
}

func unpackEntry(ctx context.Context, root *os.Root, f *zip.File) error {
	if err := context.Cause(ctx); err != nil {
		return err
	}

	name, isDir := distributor.EntryPath(f)
	if isDir {
		return root.MkdirAll(name, 0o755)
	}
	if err := root.MkdirAll(path.Dir(name), 0o755); err != nil {
		return err
	}

	r, err := f.Open()
	if err != nil {
		return err
	}
	defer r.Close() //nolint:errcheck // only read

	w, err := root.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}

	// io.Copy takes no context, so interrupt it by closing the file.
	stop := context.AfterFunc(ctx, func() { _ = w.Close() }) //nolint:errcheck // the copy fails
	defer stop()

	mode := (f.Mode().Perm() & 0o755) | 0o600 // only the owner can write
	fillErr := fillFile(w, r, mode)
	closeErr := w.Close()
	return cmp.Or(fillErr, closeErr)
}

// fillFile gives a new file its content and mode, and syncs it.
func fillFile(f *os.File, content io.Reader, mode os.FileMode) error {
	if _, err := io.Copy(f, content); err != nil {
		return err
	}
	if err := f.Chmod(mode); err != nil {
		return err
	}
	return f.Sync()
}
