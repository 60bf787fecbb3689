package private

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
)

// Replace writes a file, in the place of the one that is there, if any: a crash or
// a loss of power leaves one of the two whole.
func Replace(path string, b []byte, mode fs.FileMode) error {
	tmp, err := Beside(path, b, mode)
	if err != nil {
		return err
	}
	keepOwner(path, tmp)
	if err := rename(tmp, path); err != nil {
		return errors.Join(err, os.Remove(tmp))
	}
	return SyncDir(filepath.Dir(path))
}

// Beside writes and syncs a new file in the directory of path, which the caller
// gives its name or removes.
func Beside(path string, b []byte, mode fs.FileMode) (string, error) {
	f, err := os.CreateTemp(filepath.Dir(path), "."+filepath.Base(path)+"-*")
	if err != nil {
		return "", err
	}
	if mode.Perm()&0o077 == 0 {
		err = Restrict(f.Name()) // before there is anything to read
	} else {
		err = f.Chmod(mode)
	}
	if err == nil {
		_, err = f.Write(b)
	}
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
		return "", errors.Join(err, os.Remove(f.Name()))
	}
	return f.Name(), nil
}

// SyncDir makes new names in a directory survive a loss of power.
func SyncDir(dir string) error { return SyncDirWith(dir, (*os.File).Sync) }

// SyncDirWith is SyncDir with the caller's fsync, which a test can observe or fail.
func SyncDirWith(dir string, sync func(*os.File) error) error { return syncDir(os.Open, dir, sync) }

// SyncRoot is SyncDir for a directory that is open.
func SyncRoot(dir *os.Root) error { return syncDir(dir.Open, ".", (*os.File).Sync) }

func syncDir(open func(string) (*os.File, error), dir string, sync func(*os.File) error) error {
	if runtime.GOOS == "windows" {
		return nil // a directory cannot be synced there, and NTFS has names in its own journal
	}
	d, err := open(dir)
	if err != nil {
		return err
	}
	return errors.Join(sync(d), d.Close())
}
