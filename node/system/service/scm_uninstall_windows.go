package service

// This file removes the agent's Windows service, and its binary if fleet copied that. Windows can rename
// a running binary but cannot delete it, so such a binary is moved aside and deleted at the next boot.

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/windows"
	"golang.org/x/sys/windows/registry"
	"golang.org/x/sys/windows/svc/eventlog"
	"golang.org/x/sys/windows/svc/mgr"

	"fleet/node/fleet"
	"fleet/node/lib/inuse"
)

// Removes lists what Uninstall removes.
func (s scm) Removes(ctx context.Context) ([]string, error) {
	st, err := s.Status(ctx)
	if err != nil {
		return nil, err
	}
	if st.Foreign || !st.Installed {
		return nil, nil
	}

	paths := []string{st.File, `HKLM\` + eventsKey}
	if st.Copied && st.Program != "" {
		paths = append(paths, st.Program)
	}
	for _, path := range upgradeFiles(InstallPath) {
		if _, err := os.Lstat(path); err == nil && st.Copied {
			paths = append(paths, path)
		}
	}
	if hasFirewallRules() {
		for _, rule := range agentRules {
			paths = append(paths, "the firewall rule "+rule.name)
		}
	}
	return paths, nil
}

// Uninstall stops the service and removes what Install wrote. The events stay.
func (s scm) Uninstall(ctx context.Context) error {
	st, err := s.Status(ctx)
	if err != nil {
		return err
	}
	if !st.Installed {
		return nil
	}
	if st.Foreign {
		return fleet.Errorf(fleet.Conflict, "the service %q was not installed by fleet", scmName).
			WithHint("remove it with: sc.exe delete %s", scmName)
	}

	if err := closeFirewall(); err != nil {
		return err
	}

	// The guard is a second service, which rolls back a failed upgrade. Remove it before the agent, or
	// it could restore the binary and start the agent again.
	if err := s.removeGuard(ctx); err != nil {
		return err
	}
	_, err = s.withService(windows.SERVICE_STOP|windows.SERVICE_QUERY_STATUS|windows.DELETE, func(service *mgr.Service) error {
		if err := stopService(ctx, service); err != nil {
			return err
		}
		if err := service.Delete(); err != nil {
			return scmError("remove the service", err)
		}
		return nil
	})
	if err != nil {
		return err
	}

	// The key is deleted with the service, but an open handle can delay that.
	if err := registry.DeleteKey(registry.LOCAL_MACHINE, scmParameters); err != nil && !errors.Is(err, registry.ErrNotExist) {
		return fmt.Errorf("remove the service's parameters: %w", err)
	}
	if err := eventlog.Remove(scmName); err != nil && !errors.Is(err, registry.ErrNotExist) {
		return fmt.Errorf("remove the event log source: %w", err)
	}

	if !st.Copied {
		return nil
	}
	if err := removeProgram(InstallPath); err != nil {
		return fmt.Errorf("remove: %w", err)
	}
	return nil
}

// removeProgram removes a binary, the files of its upgrades, and its directory. Running binaries are
// deleted at the next boot.
func removeProgram(path string) error {
	var running []string
	for _, binary := range append(upgradeFiles(path), path) {
		left, err := removeBinary(binary)
		if err != nil {
			return err
		}
		running = append(running, left...)
	}

	dir := filepath.Dir(path)
	if len(running) == 0 {
		_ = os.Remove(dir) // fails if the directory has other files
		return nil
	}
	for _, binary := range running {
		if err := removeAtBoot(binary); err != nil {
			return err
		}
	}
	return removeAtBoot(dir)
}

// removeBinary removes a binary and those that it replaced. It returns the ones that are still running.
// They are moved aside, so that deleting them later cannot affect a new installation.
func removeBinary(path string) (running []string, err error) {
	err = os.Remove(path)
	if inuse.Is(err) {
		_, err = moveAside(path)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}

	RemoveReplaced(path)
	for _, aside := range asidePaths(path) {
		if _, err := os.Lstat(aside); err == nil {
			running = append(running, aside)
		}
	}
	return running, nil
}

func removeAtBoot(path string) error {
	p, err := windows.UTF16PtrFromString(path)
	if err != nil {
		return err
	}
	if err := windows.MoveFileEx(p, nil, windows.MOVEFILE_DELAY_UNTIL_REBOOT); err != nil {
		return fmt.Errorf("schedule removal of %s at the next reboot: %w", path, err)
	}
	return nil
}
