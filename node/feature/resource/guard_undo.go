package resource

// How a guarded change is reverted.

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"fleet/node/command/runcmd"
	"fleet/node/lib/private"
)

// undo reverts a change: first the files are restored, then the commands run, both in order.
// It can run more than once, and also if the change was made only partly or not at all.
type undo struct {
	Files    []savedFile `json:"files,omitempty"`
	Commands [][]string  `json:"commands,omitempty"` // a program's name and its arguments
}

// savedFile is a regular file as it was before a change.
type savedFile struct {
	Path    string      `json:"path"`
	Absent  bool        `json:"absent,omitempty"` // restoring removes the file
	Content []byte      `json:"content,omitempty"`
	UID     int         `json:"uid"`
	GID     int         `json:"gid"`
	Mode    fs.FileMode `json:"mode"`
}

const undoCommandTimeout = 2 * time.Minute

// run goes on after an error, to revert as much as possible.
func (u undo) run(ctx context.Context) error {
	var errs []error
	for _, f := range u.Files {
		errs = append(errs, f.restore())
	}
	for _, args := range u.Commands {
		errs = append(errs, runDetached(ctx, args))
	}
	return errors.Join(errs...)
}

func (f savedFile) restore() error {
	dir := filepath.Dir(f.Path)
	if f.Absent {
		if err := os.Remove(f.Path); errors.Is(err, fs.ErrNotExist) {
			return nil
		} else if err != nil {
			return err
		}
		return private.SyncDir(dir)
	}
	temp, err := os.CreateTemp(dir, ".fleet-*")
	if err != nil {
		return err
	}
	defer os.Remove(temp.Name())
	_, err = temp.Write(f.Content)
	if err = errors.Join(err, temp.Chown(f.UID, f.GID), temp.Chmod(f.Mode), temp.Sync(), temp.Close()); err != nil {
		return err
	}
	if err := os.Rename(temp.Name(), f.Path); err != nil {
		return err
	}
	return private.SyncDir(dir)
}

// runDetached runs a program that belongs to no step.
func runDetached(ctx context.Context, args []string) error {
	if len(args) == 0 {
		return errors.New("empty command")
	}
	ctx, cancel := context.WithTimeout(ctx, undoCommandTimeout)
	defer cancel()
	s := &step{Task: &runcmd.Task{Env: []string{"PATH=" + strings.Join(systemPath, ":")}}}
	_, err := s.read(ctx, args[0], args[1:]...)
	return err
}
