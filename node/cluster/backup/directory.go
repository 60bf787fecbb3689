package backup

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/system/disk"
	"fleet/raftfsm/entry"
)

// This file manages the directory of a backup schedule. Its listing decides which backups
// exist, and several schedules and voters may share it. Each file is therefore named
//
//	SCHEDULE.HOST.TIME.SIZE.backup
//
// for example nightly.mi-0123456789abcdef0.20261130T020000Z.81920.backup. Other files are ignored.

// prune deletes files from the front of all until at most keep remain.
func prune(dir *os.Root, all []file, keep int) ([]file, error) {
	for ; len(all) > keep; all = all[1:] {
		if err := dir.Remove(all[0].name); err != nil {
			return all, fmt.Errorf("remove an old backup: %w", err)
		}
	}
	return all, nil
}

// CheckDirectory returns an error if a host with this data directory cannot write backups to path.
func CheckDirectory(dataDir, path string) error {
	dir, err := openDirectory(dataDir, path)
	if err != nil {
		return err
	}
	return dir.Close()
}

// openDirectory opens a backup directory. It does not create it, because backups would fill
// the wrong disk if a mount were missing.
func openDirectory(dataDir, path string) (*os.Root, error) {
	const writableByOthers = 0o022
	info, err := os.Lstat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, fleet.Errorf(fleet.NotFound, "there is no directory %s on this host", path).
			WithHint("mount its file system, or create it: install -d -m 700 %s", path)
	case err != nil:
		return nil, fleet.Errorf(fleet.Invalid, "backup directory: %w", err)
	case info.Mode()&fs.ModeSymlink != 0:
		return nil, fleet.Errorf(fleet.Invalid, "%s is a symbolic link", path).
			WithHint("use the link's target as the backup directory")
	case !info.IsDir():
		return nil, fleet.Errorf(fleet.Invalid, "%s is not a directory", path)
	case runtime.GOOS != "windows" && info.Mode().Perm()&writableByOthers != 0:
		return nil, fleet.Errorf(fleet.Invalid, "backup directory %s is writable by other users (mode %#o)", path, info.Mode().Perm()).
			WithHint("chmod 700 %s", path)
	}

	real, err := filepath.EvalSymlinks(path)
	if err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "backup directory: %w", err)
	}
	data, err := filepath.EvalSymlinks(dataDir)
	if err != nil {
		return nil, fmt.Errorf("data directory: %w", err)
	}
	if in, err := filepath.Rel(data, real); err == nil && filepath.IsLocal(in) {
		return nil, fleet.Errorf(fleet.Invalid, "%s is inside this host's data directory, so the backups would be lost with it", path).
			WithHint("use another backup directory, preferably on another disk")
	}

	dir, err := os.OpenRoot(path)
	if err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "backup directory: %w", err)
	}
	// The checks above used the path, so confirm that it still led to the same directory.
	if opened, err := dir.Stat("."); err != nil || !os.SameFile(info, opened) {
		return nil, errors.Join(fleet.Errorf(fleet.Conflict, "%s was replaced while it was being opened", path), err, dir.Close())
	}
	return dir, nil
}

// file is a scheduled backup that this host wrote.
type file struct {
	name string
	at   time.Time // creation time; zero if the file is invalid
	size int64

	modified time.Time // from the listing
	damaged  bool      // it differs from its receipt
}

// valid reports whether the file has the size in its name, and is not dated in the future.
func (f file) valid() bool { return !f.at.IsZero() }

func (f file) status(s *fleet.BackupSchedule) Status {
	return Status{Schedule: s.Name, Last: f.at, File: filepath.Join(s.Directory, f.name), Size: f.size}
}

const (
	suffix     = ".backup"
	nameLayout = "20060102T150405Z"
)

// prefix returns the file name prefix for this host's backups of a schedule.
func (s *Scheduler) prefix(name fleet.ScheduleName) string {
	return fmt.Sprintf("%s.%s.", name, s.cfg.Self)
}

// file builds a backup's name from its time and size, so that truncation can be detected from
// the name alone.
func (s *Scheduler) file(name fleet.ScheduleName, at time.Time, size int64) file {
	return file{
		name: fmt.Sprintf("%s%s.%d%s", s.prefix(name), at.UTC().Format(nameLayout), size, suffix),
		at:   at.Truncate(time.Second),
		size: size,
	}
}

// parseFileName is the inverse of Scheduler.file. It returns false if fileName is not that of a
// backup of this schedule and host.
func (s *Scheduler) parseFileName(name fleet.ScheduleName, fileName string) (_ file, ok bool) {
	fields := strings.TrimPrefix(fileName, s.prefix(name))
	fields = strings.TrimSuffix(fields, suffix)
	timeText, sizeText, _ := strings.Cut(fields, ".")

	// Parse errors need no checks, because the name is built again and compared.
	at, _ := time.Parse(nameLayout, timeText)
	size, _ := strconv.ParseInt(sizeText, 10, 64)
	f := s.file(name, at, size)
	return f, f.name == fileName
}

// listBackupFiles lists a schedule's backups in pruning order: first those with a wrong size or a future
// date, then the oldest.
func (s *Scheduler) listBackupFiles(dir *os.Root, name fleet.ScheduleName, now time.Time) ([]file, error) {
	listed, err := fs.ReadDir(dir.FS(), ".")
	if err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "backup directory: %w", err)
	}

	var all []file
	for _, e := range listed {
		f, ok := s.parseFileName(name, e.Name())
		if !ok || !e.Type().IsRegular() {
			continue
		}

		info, err := e.Info()
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return nil, fleet.Errorf(fleet.Invalid, "backup directory: %w", err)
		}
		f.modified = info.ModTime()
		inFuture := f.at.Sub(now) > entry.Skew
		if info.Size() != f.size || inFuture {
			f.at = time.Time{} // marks the file as invalid, and sorts it first
		}
		all = append(all, f)
	}

	slices.SortFunc(all, func(a, b file) int { return cmp.Or(a.at.Compare(b.at), cmp.Compare(a.name, b.name)) })
	return all, nil
}

// mountPoint returns the directory at which the file system of path is mounted.
func mountPoint(path string) (string, error) {
	path, err := filepath.EvalSymlinks(path)
	if err != nil {
		return "", fleet.Errorf(fleet.Invalid, "backup directory: %w", err)
	}

	for ; filepath.Dir(path) != path; path = filepath.Dir(path) {
		info, err := os.Stat(path)
		parent, parentErr := os.Stat(filepath.Dir(path))
		if err := cmp.Or(err, parentErr); err != nil {
			return "", fleet.Errorf(fleet.Invalid, "backup directory: %w", err)
		}
		if disk.Device(info) != disk.Device(parent) {
			break
		}
	}
	return path, nil
}
