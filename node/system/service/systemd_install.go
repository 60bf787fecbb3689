package service

// This file installs and removes the agent's binary, its systemd service file, its SELinux module
// and its entry in fapolicyd. The service file records whether fleet wrote it and whether fleet copied the binary, so that
// Uninstall leaves the files of a package or an administrator alone.

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/system/config"
	"fleet/node/system/fapolicyd"
	"fleet/node/system/selinux"
)

// Check returns an error if Install would fail.
func (s *systemd) Check(ctx context.Context, spec Spec) error {
	if os.Geteuid() != 0 && s.root == "" {
		return fleet.Errorf(fleet.Denied, "installing the service requires root").
			WithHint("run the command with sudo, or use --foreground to run the agent as the current user")
	}
	facts, found, err := s.readUnit()
	if err != nil {
		return err
	}
	if found && !facts.ours && !spec.Force {
		return fleet.Errorf(fleet.Conflict, "a service file exists that was not created by fleet: %s", ownUnit).
			WithHint("remove it, or use --force to replace it")
	}
	if _, err := unitWord(spec.Config); err != nil {
		return err
	}
	_, err = s.program().mustCopy(ctx, spec)
	return err
}

// Install writes the binary and the service file, and enables the service.
func (s *systemd) Install(ctx context.Context, spec Spec) error {
	if err := s.Check(ctx, spec); err != nil {
		return err
	}
	before, found, err := s.readUnit()
	if err != nil {
		return err
	}

	copied, err := s.program().install(ctx, spec)
	if err != nil {
		return err
	}
	// A binary copied by an earlier installation still counts as copied.
	if found && before.ours && before.copied {
		copied = true
	}

	// A package's unit is enough for the default configuration file, unless one in /etc overrides it.
	needsOwnUnit := s.packagedUnitPath() == "" || spec.Config != config.DefaultFile || found
	if needsOwnUnit {
		text, err := renderUnit(spec, config.DefaultFile, copied)
		if err != nil {
			return err
		}
		if err := replaceFile(s.path(ownUnit), strings.NewReader(text), 0o644, nil); err != nil {
			return fmt.Errorf("write service file: %w", err)
		}
	}

	if err := s.relabel(ctx, spec); err != nil {
		return err
	}
	if err := s.installPolicy(ctx); err != nil && spec.Warn != nil { // the agent works without it
		spec.Warn(fleet.Warning{
			Message: "the SELinux policy module was not installed, so confined users cannot open sessions: " + err.Error(),
			Remedy:  "fix the cause, then " + selinux.ModuleHint,
		})
	}
	if err := s.installTrust(ctx); err != nil && spec.Warn != nil {
		spec.Warn(fleet.Warning{
			Message: "fapolicyd may block SFTP, and keep other users than root from running fleet: " + err.Error(),
			Remedy:  s.fapolicyd().Remedy(),
		})
	}

	if _, err := s.ctl(ctx, "daemon-reload"); err != nil {
		return err
	}
	_, err = s.ctl(ctx, "enable", unitName)
	return err
}

// relabel restores the SELinux contexts of the installed files.
func (s *systemd) relabel(ctx context.Context, spec Spec) error {
	if !s.exists(restorecon) || !s.exists(selinuxMode) {
		return nil
	}
	args := []string{s.path(restorecon), "-R", s.path(ProgramPath)}
	for _, p := range []string{ownUnit, filepath.Dir(spec.Config), spec.DataDir} {
		if s.exists(p) && strings.HasPrefix(filepath.Base(p), "fleet") { // do not relabel directories that may contain unrelated files
			args = append(args, s.path(p))
		}
	}
	if _, err := s.run(ctx, args...); err != nil {
		return fmt.Errorf("restore SELinux contexts: %w", err)
	}
	return nil
}

// installPolicy installs the SELinux module for sessions.
func (s *systemd) installPolicy(ctx context.Context) error {
	if !s.exists(selinuxMode) {
		return nil
	}
	file := s.path("/usr/share/selinux/packages/" + selinux.ModuleName + ".cil") // the policy lets semodule map few other files
	if err := replaceFile(file, strings.NewReader(selinux.Module), 0o644, nil); err != nil {
		return err
	}
	_, err := s.run(ctx, s.path(semodule), "-i", file)
	return errors.Join(err, os.Remove(file))
}

func (s *systemd) fapolicyd() fapolicyd.Host { return fapolicyd.Host{Root: s.root, Run: s.run} }

// installTrust adds the binary to fapolicyd, if the host has that.
func (s *systemd) installTrust(ctx context.Context) error {
	daemon := s.fapolicyd()
	if !daemon.Installed() {
		return nil
	}
	if err := s.trustBinaries(ctx); err != nil {
		return err
	}
	if daemon.Running() && daemon.IgnoresTrustFiles() && s.packagedUnitPath() == "" {
		return errors.New("it trusts only the files of packages")
	}
	return nil
}

// trustBinaries lets fapolicyd run the binary, and those of its copies that an upgrade runs.
func (s *systemd) trustBinaries(ctx context.Context) error {
	return s.fapolicyd().Trust(ctx, ProgramPath, ProgramPath+PreviousSuffix, ProgramPath+DownloadSuffix)
}

// Removes lists what Uninstall removes.
func (s *systemd) Removes(ctx context.Context) ([]string, error) {
	st, err := s.Status(ctx)
	if err != nil {
		return nil, err
	}
	if st.Packaged || st.Foreign || !st.Installed {
		return nil, nil
	}

	paths := []string{ownUnit}
	if st.Copied && s.exists(ProgramPath) {
		paths = append(paths, ProgramPath)
	}
	if st.Copied && s.exists(ProgramPath+PreviousSuffix) {
		paths = append(paths, ProgramPath+PreviousSuffix)
	}
	return paths, nil
}

// Uninstall stops the service and removes what Install wrote.
func (s *systemd) Uninstall(ctx context.Context) error {
	st, err := s.Status(ctx)
	if err != nil {
		return err
	}
	if !st.Installed {
		return nil
	}
	if st.Foreign {
		return fleet.Errorf(fleet.Conflict, "the service file %s was not created by fleet", st.File).
			WithHint("run systemctl disable --now fleet, then remove the file")
	}

	// Remove the upgrade guard first. It rolls back failed upgrades, so it could restore the binary
	// and start the agent again.
	if err := s.removeGuard(ctx); err != nil {
		return err
	}

	removes, err := s.Removes(ctx)
	if err != nil {
		return err
	}

	if _, err := s.ctl(ctx, "disable", "--now", unitName); err != nil {
		return err
	}
	if err := s.removePreserveDropIn(); err != nil {
		return err
	}
	if s.exists(semodule) && s.exists(selinuxMode) {
		_, _ = s.run(ctx, s.path(semodule), "-r", selinux.ModuleName) // it may not be installed
	}
	if err := s.fapolicyd().Distrust(ctx); err != nil {
		return fmt.Errorf("remove the binary from fapolicyd: %w", err)
	}

	if slices.Contains(removes, ProgramPath) {
		if err := s.replaceLinks(); err != nil {
			return err
		}
	}
	for _, p := range removes {
		if err := os.Remove(s.path(p)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("remove: %w", err)
		}
	}
	if len(removes) == 0 {
		return nil
	}
	_, err = s.ctl(ctx, "daemon-reload")
	return err
}

// replaceLinks turns the links that node/feature/upgrade made back into
// copies of the binary, so that the fleet command outlives ProgramPath.
func (s *systemd) replaceLinks() error {
	for _, link := range LocalBinaries {
		if to, err := os.Readlink(s.path(link)); err != nil || to != ProgramPath {
			continue
		}
		binary, err := os.ReadFile(s.path(ProgramPath))
		if err == nil {
			err = replaceFile(s.path(link), bytes.NewReader(binary), 0o755, nil)
		}
		if err != nil {
			return fmt.Errorf("replace the link %s with the binary: %w", link, err)
		}
	}
	return nil
}
