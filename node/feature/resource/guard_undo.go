package resource

// How a guarded change is reverted.

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"fleet/node/lib/private"
	"fleet/node/system/process"
)

// undo reverts a change: first the files are restored, then the commands run, both in order.
// It can run more than once, and also if the change was made only partly or not at all.
type undo struct {
	Files    []savedFile `json:"files,omitempty"`
	Commands [][]string  `json:"commands,omitempty"` // a program's name or path, and its arguments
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
	path := args[0]
	if !filepath.IsAbs(path) {
		if path = lookPath(path); path == "" {
			return fmt.Errorf("%s is not installed", args[0])
		}
	}
	var stderr boundedBuffer
	switch exit, err := process.Run(ctx, process.Spec{
		Args: append([]string{path}, args[1:]...), Env: environment([]string{"PATH=" + strings.Join(systemPath, ":")}),
		Stderr: &stderr, Timeout: undoCommandTimeout,
	}); {
	case err != nil:
		return err
	case exit.Cancelled || exit.TimedOut:
		return fmt.Errorf("%s was stopped", args[0])
	case exit.Code != 0:
		return &exitError{args[0], exit.Code, stderr.kept.String()}
	}
	return nil
}
