package service

// systemd deletes a service's RuntimeDirectory whenever the service stops. A container that has mounted
// /run/fleet would keep the deleted directory, and never reach the agent again. The service file
// prevents that, but an upgrade replaces only the binary. So the agent adds the setting to older files.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

const (
	preserveSetting = "RuntimeDirectoryPreserve=yes\n"
	preserveDropIn  = ownUnit + ".d/10-fleet-sockets.conf"
	preserveText    = "# Written by fleet, and removed by fleet uninstall.\n[Service]\n" + preserveSetting
)

// PreserveRuntimeDirectory keeps the directory of the agent's sockets from being deleted when it stops.
// It does nothing unless systemd runs this process, from a service file that an earlier release wrote.
func PreserveRuntimeDirectory(ctx context.Context, m Manager) error {
	s, isSystemd := m.(*systemd)
	if !isSystemd {
		return nil
	}

	lacksSetting, err := s.lacksPreserveSetting()
	if err != nil || !lacksSetting {
		return err
	}
	if s.CheckMainPID(ctx, os.Getpid()) != nil {
		return nil // this agent runs beside the service
	}

	if err := replaceFile(s.path(preserveDropIn), strings.NewReader(preserveText), 0o644, nil); err != nil {
		return fmt.Errorf("write %s: %w", preserveDropIn, err)
	}
	_, err = s.ctl(ctx, "daemon-reload")
	return err
}

func (s *systemd) lacksPreserveSetting() (bool, error) {
	facts, hasOwnUnit, err := s.readUnit()
	if err != nil {
		return false, err
	}
	isForeign := hasOwnUnit && !facts.ours
	if isForeign || s.exists(preserveDropIn) {
		return false, nil
	}

	file := ownUnit
	if !hasOwnUnit {
		file = cmp.Or(s.packagedUnitPath(), ownUnit)
	}
	text, err := os.ReadFile(s.path(file))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return !strings.Contains(string(text), preserveSetting), err
}

// removePreserveDropIn removes the drop-in, and its directory unless that has an administrator's files.
func (s *systemd) removePreserveDropIn() error {
	if err := os.Remove(s.path(preserveDropIn)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove: %w", err)
	}
	_ = syscall.Rmdir(s.path(filepath.Dir(preserveDropIn))) // succeeds only if it is empty
	return nil
}
