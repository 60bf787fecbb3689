package service

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strconv"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/private"
)

// The upgrade guard is a separate service. It has a unit file rather than a transient unit, so
// that it survives a power failure during the upgrade.
const (
	guardName = "fleet-upgrade.service"
	guardUnit = "/etc/systemd/system/" + guardName

	guardWants = "/etc/systemd/system/multi-user.target.wants" // holds the symlink that starts the guard at boot

	guardTemplate = `# Written by fleet for one upgrade, which removes this file.
[Unit]
Description=fleet: roll back an upgrade if the new binary is unhealthy

[Service]
Type=notify
NotifyAccess=main
ExecStart=%s
Restart=on-failure
RestartSec=2
SyslogIdentifier=fleet-upgrade

[Install]
WantedBy=multi-user.target
`
)

// CheckMainPID returns an error unless pid is the service's main process.
func (s *systemd) CheckMainPID(ctx context.Context, pid int) error {
	out, err := s.ctl(ctx, "show", unitName, "--property=MainPID")
	if err != nil {
		return err
	}
	main, err := strconv.Atoi(strings.TrimPrefix(strings.TrimSpace(string(out)), "MainPID="))
	if err != nil || main != pid {
		return fleet.Errorf(fleet.Unavailable, "this agent was not started by systemd, so it cannot be restarted with the new binary").
			WithHint("replace the binary yourself (container image, --foreground), or install the service: fleet agent --service")
	}
	return nil
}

// Program returns the path of the service's binary.
func (s *systemd) Program() string { return s.path(ProgramPath) }

// Output runs a program and returns its stdout.
func (s *systemd) Output(ctx context.Context, args ...string) ([]byte, error) {
	return s.run(ctx, args...)
}

// AllowToRun restores a binary's SELinux context, and updates its digest in fapolicyd. If an
// administrator has removed fleet's trust file, it stays removed.
func (s *systemd) AllowToRun(ctx context.Context, path string) error {
	if s.fapolicyd().HasTrustFile() {
		if err := s.trustBinaries(ctx); err != nil {
			return fmt.Errorf("add the binary to fapolicyd: %w", err)
		}
	}
	if !s.exists(restorecon) || !s.exists(selinuxMode) {
		return nil
	}
	if _, err := s.run(ctx, s.path(restorecon), path); err != nil {
		return fmt.Errorf("restore the SELinux context: %w", err)
	}
	return nil
}

// Guard writes, enables and starts the guard's service, replacing any from an earlier upgrade.
func (s *systemd) Guard(ctx context.Context, args []string) error {
	words := make([]string, len(args))
	for i, a := range args {
		var err error
		words[i], err = plainWord(a)
		if err != nil {
			return err
		}
	}
	text := fmt.Sprintf(guardTemplate, strings.Join(words, " "))
	if err := replaceFile(s.path(guardUnit), strings.NewReader(text), 0o644, nil); err != nil {
		return fmt.Errorf("write the guard's service file: %w", err)
	}

	if err := s.startGuard(ctx); err != nil {
		cleanupErr := s.Unguard(ctx)
		return fmt.Errorf("start the guard: %w", errors.Join(err, cleanupErr))
	}
	return nil
}

// startGuard loads the guard's service file, enables it at boot and starts it.
func (s *systemd) startGuard(ctx context.Context) error {
	if _, err := s.ctl(ctx, "daemon-reload"); err != nil {
		return err
	}
	if _, err := s.ctl(ctx, "enable", guardName); err != nil {
		return err
	}
	if s.exists(guardWants) {
		if err := private.SyncDir(s.path(guardWants)); err != nil { // systemd does not fsync the symlink
			return err
		}
	}
	_, err := s.ctl(ctx, "restart", guardName)
	return err
}

// Unguard removes the guard's service.
func (s *systemd) Unguard(ctx context.Context) error {
	if !s.exists(guardUnit) {
		return nil
	}
	_, err := s.ctl(ctx, "disable", guardName)
	if rerr := os.Remove(s.path(guardUnit)); rerr != nil && !errors.Is(rerr, fs.ErrNotExist) {
		err = errors.Join(err, rerr)
	}
	_, reload := s.ctl(ctx, "daemon-reload")
	return errors.Join(err, reload)
}

// removeGuard stops the guard and removes its service, if there is one.
func (s *systemd) removeGuard(ctx context.Context) error {
	if !s.exists(guardUnit) {
		return nil
	}
	if _, err := s.ctl(ctx, "stop", guardName); err != nil {
		return err
	}
	return s.Unguard(ctx)
}

// plainWord is like unitWord but omits unneeded quotes, because old systemd versions reject a
// quoted executable path.
func plainWord(s string) (string, error) {
	const plain = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789/._-"
	needsQuotes := func(r rune) bool { return !strings.ContainsRune(plain, r) }
	if s != "" && !strings.ContainsFunc(s, needsQuotes) {
		return s, nil
	}
	return unitWord(s)
}
