package resource

// How a guarded change is reverted.

import (
	"context"
	"errors"
	"io/fs"
	"runtime"
	"strings"
	"time"

	"fleet/node/command/runcmd"
)

// undo reverts a change: first the files are restored, then the commands run, both in order.
// It can run more than once, and also if the change was made only partly or not at all.
type undo struct {
	Files    []savedFile `json:"files,omitempty"`
	Commands [][]string  `json:"commands,omitempty"` // a program's name and its arguments

	Restart  string         `json:"restart,omitempty"` // a service of Windows or macOS
	Firewall *savedFirewall `json:"firewall,omitempty"`
}

// savedFile is a regular file as it was before a change.
type savedFile struct {
	Path    string      `json:"path"`
	Absent  bool        `json:"absent,omitempty"` // restoring removes the file
	Content []byte      `json:"content,omitempty"`
	UID     int         `json:"uid"`
	GID     int         `json:"gid"`
	Mode    fs.FileMode `json:"mode"`
	SDDL    string      `json:"sddl,omitempty"` // owner and ACL on Windows
}

const undoCommandTimeout = 2 * time.Minute

// run continues after an error, to revert as much as possible.
func (u undo) run(ctx context.Context) error {
	var errs []error
	for _, f := range u.Files {
		errs = append(errs, f.restore())
	}
	for _, args := range u.Commands {
		errs = append(errs, runDetached(ctx, args))
	}
	if runtime.GOOS != "linux" && u.Restart != "" {
		ctx, cancel := context.WithTimeout(ctx, undoCommandTimeout)
		defer cancel()
		errs = append(errs, restartDaemon(ctx, systemDaemon(detachedStep(), u.Restart)))
	}
	if u.Firewall != nil {
		errs = append(errs, u.Firewall.restore())
	}
	return errors.Join(errs...)
}

// runDetached runs a program that belongs to no step.
func runDetached(ctx context.Context, args []string) error {
	if len(args) == 0 {
		return errors.New("empty command")
	}
	ctx, cancel := context.WithTimeout(ctx, undoCommandTimeout)
	defer cancel()
	_, err := detachedStep().read(ctx, args[0], args[1:]...)
	return err
}

func detachedStep() *step {
	return &step{Task: &runcmd.Task{Env: []string{"PATH=" + strings.Join(systemPath, ":")}}}
}
