package resource

// How a guarded change is reverted.

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"runtime"
	"slices"
	"strings"
	"time"

	"fleet/node/command/runcmd"
)

// undo reverts a change: first the files are restored, then the commands run, both in order.
// It can run more than once, and also if the change was made only partly or not at all.
type undo struct {
	Files    []savedFile `json:"files,omitempty"`
	Commands [][]string  `json:"commands,omitempty"` // a program's name and its arguments

	// Entries are restored first, in reverse order. Release 0.3.0 would misread them in Files.
	Entries []savedFile `json:"entries,omitempty"`

	Restart  string         `json:"restart,omitempty"` // a service of Windows or macOS
	Firewall *savedFirewall `json:"firewall,omitempty"`
}

// savedFile is a path as it was before a change.
type savedFile struct {
	Path    string      `json:"path"`
	Absent  bool        `json:"absent,omitempty"` // restoring removes the file
	Content []byte      `json:"content,omitempty"`
	UID     int         `json:"uid"`
	GID     int         `json:"gid"`
	Mode    fs.FileMode `json:"mode"`
	SDDL    string      `json:"sddl,omitempty"` // owner and ACL on Windows

	// Only Entries use these, and a Mode with a file type.
	Modified    int64             `json:"modified,omitempty"`    // Unix nanoseconds
	Target      string            `json:"target,omitempty"`      // of a symbolic link
	SameContent bool              `json:"sameContent,omitempty"` // only the permissions change
	Attributes  map[string][]byte `json:"attributes,omitempty"`
}

const undoCommandTimeout = 2 * time.Minute

// run continues after an error, to revert as much as possible.
func (u undo) run(ctx context.Context) error {
	var errs []error
	for _, f := range slices.Backward(u.Entries) {
		errs = append(errs, f.restore())
	}
	for _, f := range u.Files {
		errs = append(errs, f.restore())
	}

	for _, args := range u.Commands {
		err := runDetached(ctx, args)
		if err != nil && len(u.Entries) > 0 && errors.Join(errs...) == nil {
			err = fmt.Errorf("the old files are back, but %w", err)
		}
		errs = append(errs, err)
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
