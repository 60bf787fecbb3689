package service

// This file installs and removes the agent's binary and its launchd service file (a plist). The
// service file records whether fleet wrote it and whether fleet copied the binary, so that Uninstall
// removes only fleet's own files.

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/bounded"
	"fleet/node/system/config"
)

// readPlist reads the service file; content is nil if there is none.
func (l *launchd) readPlist() (facts unitFacts, content []byte, err error) {
	f, err := os.Open(l.path(launchdPlist))
	if errors.Is(err, fs.ErrNotExist) {
		return facts, nil, nil
	}
	if err != nil {
		return facts, nil, fmt.Errorf("read service file: %w", err)
	}
	content, err = bounded.Read(f, maxPlist)
	if err = errors.Join(err, f.Close()); err != nil {
		return facts, nil, fmt.Errorf("read service file: %w", err)
	}
	return parsePlist(content), content, nil
}

// Check returns an error if Install would fail.
func (l *launchd) Check(ctx context.Context, spec Spec) error {
	if os.Geteuid() != 0 && l.root == "" {
		return fleet.Errorf(fleet.Denied, "installing the service requires root").
			WithHint("run the command with sudo, or use --foreground to run the agent as the current user")
	}
	facts, content, err := l.readPlist()
	if err != nil {
		return err
	}
	if content != nil && !facts.ours && !spec.Force {
		return fleet.Errorf(fleet.Conflict, "a service file exists that was not created by fleet: %s", launchdPlist).
			WithHint("remove it, or use --force to replace it")
	}
	const copied = false // the text is discarded, so either value works
	if _, err := renderPlist(spec, config.DefaultFile, copied); err != nil {
		return err
	}
	_, err = l.program().mustCopy(ctx, spec)
	return err
}

// Install writes the binary and the service file. launchd reads the file only on load, so a
// change unloads the service and stops the agent. Start or Restart loads it again.
func (l *launchd) Install(ctx context.Context, spec Spec) error {
	if err := l.Check(ctx, spec); err != nil {
		return err
	}
	before, content, err := l.readPlist()
	if err != nil {
		return err
	}

	copied, err := l.program().install(ctx, spec)
	if err != nil {
		return err
	}
	if before.ours && before.copied { // an earlier installation put it there
		copied = true
	}

	text, err := renderPlist(spec, config.DefaultFile, copied)
	if err != nil {
		return err
	}
	if text != string(content) {
		if err := l.unload(ctx, launchdTarget); err != nil {
			return err
		}
		// launchd rejects a file that is writable by anyone but root.
		if err := replaceFile(l.path(launchdPlist), strings.NewReader(text), 0o644, nil); err != nil {
			return fmt.Errorf("write service file: %w", err)
		}
	}

	// An earlier "disable" persists across reboots.
	_, err = l.ctl(ctx, "enable", launchdTarget)
	return err
}

// Removes lists what Uninstall removes.
func (l *launchd) Removes(ctx context.Context) ([]string, error) {
	st, err := l.Status(ctx)
	if err != nil {
		return nil, err
	}
	if st.Foreign || !st.Installed {
		return nil, nil
	}

	paths := []string{launchdPlist}
	if st.Copied && l.exists(launchdProgram) {
		paths = append(paths, launchdProgram)
	}
	for _, path := range upgradeFiles(launchdProgram) {
		if st.Copied && l.exists(path) {
			paths = append(paths, path)
		}
	}
	return paths, nil
}

// Uninstall stops the service and removes what Install wrote. The log stays.
func (l *launchd) Uninstall(ctx context.Context) error {
	st, err := l.Status(ctx)
	if err != nil {
		return err
	}
	if !st.Installed {
		return nil
	}
	if st.Foreign {
		return fleet.Errorf(fleet.Conflict, "the service file %s was not created by fleet", st.File).
			WithHint("run launchctl bootout %s, then remove the file", launchdTarget)
	}

	// Remove the upgrade guard first. It rolls back failed upgrades, so it could restore the binary
	// and start the agent again.
	if err := l.removeGuard(ctx); err != nil {
		return err
	}

	removes, err := l.Removes(ctx)
	if err != nil {
		return err
	}
	if err := l.unload(ctx, launchdTarget); err != nil {
		return err
	}
	for _, p := range removes {
		if err := os.Remove(l.path(p)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("remove: %w", err)
		}
	}
	return nil
}
