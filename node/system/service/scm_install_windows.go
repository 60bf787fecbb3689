package service

// This file installs the agent as a Windows service. It also records "facts" in the registry: that fleet
// created the service, its configuration file, and whether fleet copied the binary. Uninstall uses
// them to remove only what fleet installed.

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"unsafe"

	"golang.org/x/sys/windows"
	"golang.org/x/sys/windows/registry"
	"golang.org/x/sys/windows/svc/eventlog"
	"golang.org/x/sys/windows/svc/mgr"

	"fleet/node/fleet"
	"fleet/node/system/config"
)

// Check returns an error if Install would fail.
func (s scm) Check(ctx context.Context, spec Spec) error {
	if !windows.GetCurrentProcessToken().IsElevated() {
		return fleet.Errorf(fleet.Denied, "installing the service requires administrator privileges").
			WithHint("run the command in an elevated terminal, or use --foreground to run the agent as the current user")
	}
	exists, facts, err := s.state()
	if err != nil {
		return err
	}
	if exists && !facts.ours && !spec.Force {
		return fleet.Errorf(fleet.Conflict, "a service %q exists that was not installed by fleet", scmName).
			WithHint("remove it with sc.exe delete %s, or use --force to replace it", scmName)
	}
	if strings.ContainsFunc(spec.Config, func(r rune) bool { return r < ' ' || r == '"' }) {
		return fleet.Errorf(fleet.Invalid, "the path %.200q cannot be used in a command line: it contains a control character or a quote", spec.Config)
	}
	_, err = s.program().mustCopy(ctx, spec)
	return err
}

// state returns whether the service exists, and its installation metadata.
func (s scm) state() (exists bool, facts unitFacts, err error) {
	exists, err = s.withService(windows.SERVICE_QUERY_STATUS, func(*mgr.Service) error { return nil })
	if err != nil {
		return false, unitFacts{}, err
	}
	if !exists {
		return false, unitFacts{}, nil
	}
	facts, err = s.facts()
	return true, facts, err
}

// Install copies the binary and registers the service.
func (s scm) Install(ctx context.Context, spec Spec) error {
	if err := s.Check(ctx, spec); err != nil {
		return err
	}
	exists, before, err := s.state()
	if err != nil {
		return err
	}

	copied, err := s.program().install(ctx, spec)
	if err != nil {
		return err
	}

	// Register the event source first, or the service's events would be unreadable.
	if err := addEventSource(); err != nil {
		return fmt.Errorf("register the event log source: %w", err)
	}
	if !exists {
		if err := create(spec); err != nil {
			return scmError("create the service", err)
		}
	}
	_, err = s.withService(windows.SERVICE_ALL_ACCESS, func(service *mgr.Service) error {
		if exists { // a new service already has these settings
			if err := update(service, spec); err != nil {
				return err
			}
		}
		return configure(service)
	})
	if err != nil {
		return scmError("configure the service", err)
	}

	// A binary copied by an earlier installation still counts as copied.
	if before.ours && before.copied {
		copied = true
	}
	if err := writeFacts(unitFacts{config: spec.Config, copied: copied}); err != nil {
		return fmt.Errorf("write the service's parameters: %w", err)
	}

	openFirewall(spec)
	return nil
}

func scmConfig() mgr.Config {
	return mgr.Config{
		ServiceType:      windows.SERVICE_WIN32_OWN_PROCESS,
		StartType:        mgr.StartAutomatic,
		ErrorControl:     mgr.ErrorNormal,
		DisplayName:      scmDisplayName,
		Description:      scmDescription,
		Dependencies:     []string{"Tcpip"},
		ServiceStartName: "LocalSystem",
	}
}

func create(spec Spec) (err error) {
	m, err := connect(windows.SC_MANAGER_CONNECT | windows.SC_MANAGER_CREATE_SERVICE)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, m.Disconnect()) }()
	s, err := m.CreateService(scmName, InstallPath, scmConfig(), scmArgs(spec, config.DefaultFile)...)
	if err != nil {
		return err
	}
	return s.Close()
}

// update applies create's settings to an existing service.
func update(s *mgr.Service, spec Spec) error {
	c := scmConfig()
	c.BinaryPathName = windows.ComposeCommandLine(append([]string{InstallPath}, scmArgs(spec, config.DefaultFile)...))
	return ignoreUnsupported(s.UpdateConfig(c))
}

// configure sets the recovery actions and the preshutdown timeout.
func configure(s *mgr.Service) error {
	// The last action repeats for all later failures.
	again := []mgr.RecoveryAction{{Type: mgr.ServiceRestart, Delay: scmRestart}}
	if err := ignoreUnsupported(s.SetRecoveryActions(again, uint32(scmResetPeriod.Seconds()))); err != nil {
		return fmt.Errorf("set recovery actions: %w", err)
	}
	// Also restart after a nonzero exit code.
	if err := ignoreUnsupported(s.SetRecoveryActionsOnNonCrashFailures(true)); err != nil {
		return fmt.Errorf("set recovery actions: %w", err)
	}

	wait := struct{ milliseconds uint32 }{uint32(scmPreShutdown.Milliseconds())}
	err := windows.ChangeServiceConfig2(s.Handle, windows.SERVICE_CONFIG_PRESHUTDOWN_INFO, (*byte)(unsafe.Pointer(&wait)))
	if ignoreUnsupported(err) != nil {
		return fmt.Errorf("set the preshutdown timeout: %w", err)
	}
	return nil
}

// ignoreUnsupported drops the error for an optional setting that the service control manager
// does not support, as under Wine.
func ignoreUnsupported(err error) error {
	if errors.Is(err, windows.ERROR_INVALID_LEVEL) {
		return nil
	}
	return err
}

// addEventSource registers fleet as an event log source, with EventCreate's generic message file.
func addEventSource() error {
	if err := eventlog.Remove(scmName); err != nil && !errors.Is(err, registry.ErrNotExist) {
		return err
	}
	return eventlog.InstallAsEventCreate(scmName, eventlog.Info|eventlog.Warning|eventlog.Error)
}
