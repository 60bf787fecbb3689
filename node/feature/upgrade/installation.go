package upgrade

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"syscall"

	"fleet/node/fleet"
	"fleet/node/lib/errno"
	"fleet/node/lib/private"
	"fleet/node/protocol/upgradeorder"
	"fleet/node/system/service"
)

// Suffixes of the temporary files next to the binary.
const (
	newSuffix  = service.DownloadSuffix
	backSuffix = service.CopySuffix
)

// installation manages the files at the path of the service's binary.
type installation struct{ program string }

func (inst installation) previousPath() string { return inst.program + service.PreviousSuffix }
func (inst installation) downloadPath() string { return inst.program + newSuffix }

// diskError is a local failure, which downloading from another source cannot fix.
type diskError struct{ error }

func (d diskError) Unwrap() error { return d.error }

// IsDiskError reports whether err was caused by the local disk rather than by the sender of
// the binary.
func IsDiskError(err error) bool {
	var d diskError
	return errors.As(err, &d)
}

// wrapDiskError converts a non-nil err to a diskError with a user-facing message.
func (inst installation) wrapDiskError(what string, err error) error {
	if err == nil {
		return nil
	}
	return diskError{inst.explain(what, err)}
}

func (inst installation) explain(what string, err error) error {
	dir := filepath.Dir(inst.program)
	switch {
	case errno.Is(err, syscall.ENOSPC, syscall.EDQUOT):
		return fleet.Errorf(fleet.TooLarge, "no disk space left in %s: %s: %w", dir, what, err).
			WithHint("an upgrade needs space for two copies of the binary")
	case errno.Is(err, syscall.EROFS):
		return fleet.Errorf(fleet.Unavailable, "%s is read-only: %s: %w", dir, what, err).
			WithHint("replace the binary in the host's image")
	case errors.Is(err, fs.ErrPermission):
		return fleet.Errorf(fleet.Denied, "the agent may not write to %s: %s: %w", dir, what, err).WithHint("run the agent as root")
	}
	return fmt.Errorf("%s: %w", what, err)
}

// write stores the new binary next to the old one, and removes it if its size or digest is wrong.
func (inst installation) write(want upgradeorder.Program, from io.Reader) (err error) {
	f, err := os.OpenFile(inst.downloadPath(), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return inst.wrapDiskError("create the new binary", err)
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, inst.discard())
		}
	}()

	w := &hashed{w: f, left: want.Size, sum: sha256.New()}
	_, err = io.Copy(w, from)
	if w.err != nil {
		err = inst.wrapDiskError("write the new binary", w.err)
	}

	got := fleet.Digest(w.sum.Sum(nil))
	matches := w.left == 0 && got == want.Digest
	if err == nil && !matches {
		err = fleet.Errorf(fleet.Corrupt,
			"the download does not match the requested binary: its SHA-256 is %s, and it is %d bytes short", got, w.left)
	}
	if err != nil {
		return errors.Join(err, f.Close())
	}

	// The file becomes executable only after it has been verified.
	return inst.wrapDiskError("write the new binary", errors.Join(f.Chmod(0o755), f.Sync(), f.Close()))
}

// hashed hashes the data written to a file, and rejects data beyond the expected size.
type hashed struct {
	w    *os.File
	left int64
	sum  hash.Hash
	err  error // any error from writing the file
}

func (h *hashed) Write(b []byte) (int, error) {
	if int64(len(b)) > h.left {
		return 0, fleet.Errorf(fleet.TooLarge, "the download is larger than the requested binary")
	}
	n, err := h.w.Write(b)
	_, _ = h.sum.Write(b[:n]) // a hash never fails
	h.left -= int64(n)
	h.err = errors.Join(h.err, err)
	return n, err
}

// discard removes the downloaded binary.
func (inst installation) discard() error {
	if err := os.Remove(inst.downloadPath()); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return inst.wrapDiskError("remove the new binary", err)
	}
	return nil
}

// backUp saves the installed binary as the previous one.
func (inst installation) backUp() error { return inst.linkOrCopy(inst.program, inst.previousPath()) }

// replaceBinary renames the new binary over the installed one.
func (inst installation) replaceBinary() error {
	if err := service.Swap(inst.downloadPath(), inst.program); err != nil {
		return inst.wrapDiskError("install the new binary", err)
	}
	return inst.wrapDiskError("fsync the directory", private.SyncDir(filepath.Dir(inst.program)))
}

// rollBack reinstalls the previous binary.
func (inst installation) rollBack() error { return inst.linkOrCopy(inst.previousPath(), inst.program) }

// linkOrCopy replaces to with a hard link to from, or with a copy if linking fails.
func (inst installation) linkOrCopy(from, to string) error {
	service.RemoveReplaced(inst.program) // makes room for a copy

	tmp := to + backSuffix
	if err := os.Remove(tmp); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return inst.wrapDiskError("remove "+tmp, err)
	}

	if err := link(from, tmp); err != nil {
		if err := copyFile(from, tmp); err != nil {
			return inst.wrapDiskError("copy "+from, errors.Join(err, os.Remove(tmp)))
		}
	}
	if err := service.Swap(tmp, to); err != nil {
		return inst.wrapDiskError("move "+to+" into place", err)
	}

	// Renaming is a no-op if both names are links to the same file.
	if err := os.Remove(tmp); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return inst.wrapDiskError("remove "+tmp, err)
	}
	return inst.wrapDiskError("fsync the directory", private.SyncDir(filepath.Dir(to)))
}

// link creates a hard link to a binary, except on Windows. There, the agent and the guard need
// separate files, so that running one does not keep the other from being deleted.
func link(from, to string) error {
	if runtime.GOOS == "windows" {
		return errors.ErrUnsupported
	}
	return os.Link(from, to)
}

func copyFile(from, to string) (err error) {
	src, err := os.Open(from)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, src.Close()) }()

	dst, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o755)
	if err != nil {
		return err
	}
	_, err = io.Copy(dst, src)
	return errors.Join(err, dst.Chmod(0o755), dst.Sync(), dst.Close())
}

// DigestOf returns the SHA-256 of a file.
func DigestOf(path string) (_ fleet.Digest, err error) {
	f, err := os.Open(path)
	if err != nil {
		return fleet.Digest{}, err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	h := sha256.New()
	_, err = io.Copy(h, f)
	return fleet.Digest(h.Sum(nil)), err
}
