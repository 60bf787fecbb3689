package guard

// How a guarded change is reverted.

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"runtime"
	"slices"

	"fleet/node/feature/resource/converge"
)

// Undo reverts a change: first the files are restored, then the commands run, both in order.
// It can run more than once, and also if the change was made only partly or not at all.
type Undo struct {
	Files    []SavedFile `json:"files,omitempty"`
	Commands [][]string  `json:"commands,omitempty"` // a program's name and its arguments

	// Entries are restored first, in reverse order. Release 0.3.0 would misread them in Files.
	Entries []SavedFile `json:"entries,omitempty"`

	Restart  string         `json:"restart,omitempty"` // a service of Windows or macOS
	Firewall *SavedFirewall `json:"firewall,omitempty"`
}

// SavedFile is a path as it was before a change.
type SavedFile struct {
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

// Restorers put saved state back. The actions provide them, because a rollback after a crash has no
// step that could.
type Restorers struct {
	File     func(SavedFile) error
	Firewall func(SavedFirewall) error

	// Daemon restarts a service of Windows or macOS.
	Daemon func(ctx context.Context, s *converge.Step, name string) error

	// Table loads fleet's nftables table, which the kernel loses at a reboot.
	Table func(context.Context, converge.Host) error
}

// Revert runs u. It continues after an error, to revert as much as possible.
func (g *Guard) Revert(ctx context.Context, u Undo) error {
	var errs []error
	for _, f := range slices.Backward(u.Entries) {
		errs = append(errs, g.restore.File(f))
	}
	for _, f := range u.Files {
		errs = append(errs, g.restore.File(f))
	}

	for _, args := range u.Commands {
		err := g.host.RunDetached(ctx, args)
		if err != nil && len(u.Entries) > 0 && errors.Join(errs...) == nil {
			err = fmt.Errorf("the old files are back, but %w", err)
		}
		errs = append(errs, err)
	}

	if runtime.GOOS != "linux" && u.Restart != "" {
		ctx, cancel := context.WithTimeout(ctx, converge.DetachedTimeout)
		defer cancel()
		errs = append(errs, g.restore.Daemon(ctx, g.host.DetachedStep(), u.Restart))
	}
	if u.Firewall != nil {
		errs = append(errs, g.restore.Firewall(*u.Firewall))
	}
	return errors.Join(errs...)
}

// FirewallRule has the properties of INetFwRule.
type FirewallRule struct {
	Name      string            `json:"name"`
	Enabled   bool              `json:"enabled"`
	Action    int32             `json:"action"`
	Direction int32             `json:"direction"`
	Profiles  int32             `json:"profiles"`
	Protocol  int32             `json:"protocol"`
	Ports     string            `json:"ports"`
	Remote    string            `json:"remote"`
	Limits    map[string]string `json:"limits,omitempty"` // other properties that narrow it, such as ApplicationName
}

// SavedFirewall has all of fleet's own rules in Windows Firewall.
type SavedFirewall struct {
	Rules []FirewallRule `json:"rules"`
}
