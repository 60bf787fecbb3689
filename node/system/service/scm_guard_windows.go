package service

// On Windows, the upgrade guard is a second service. It starts at boot until it deletes itself.

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sys/windows"
	"golang.org/x/sys/windows/registry"
	"golang.org/x/sys/windows/svc"
	"golang.org/x/sys/windows/svc/mgr"

	"fleet/node/fleet"
	"fleet/node/lib/sleep"
)

const (
	scmGuardName = "fleet-upgrade"

	scmDeleteTimeout = 10 * time.Second // for a deleted service to disappear
)

var _ UpgradeManager = scm{}

// CheckMainPID returns an error unless pid is the service's process.
func (s scm) CheckMainPID(_ context.Context, pid int) error {
	exists, err := s.withService(windows.SERVICE_QUERY_STATUS, func(service *mgr.Service) error {
		status, err := service.Query()
		if err != nil {
			return scmError("query the service status", err)
		}
		if int(status.ProcessId) != pid {
			return errNotTheService
		}
		return nil
	})
	if err == nil && !exists {
		return errNotTheService
	}
	return err
}

// Program returns the path of the service's binary.
func (scm) Program() string { return InstallPath }

// Output runs a program and returns its stdout.
func (scm) Output(ctx context.Context, args ...string) ([]byte, error) {
	return runCommand(ctx, args...)
}

// Relabel does nothing, because a new file inherits the ACL of its directory.
func (scm) AllowToRun(context.Context, string) error { return nil }

// Guard creates and starts the guard's service, replacing any from an earlier upgrade.
func (s scm) Guard(ctx context.Context, args []string) error {
	if err := s.removeGuard(ctx); err != nil {
		return err
	}

	guard, err := createGuard(ctx, args)
	if err != nil {
		return scmError("create the guard's service", err)
	}
	defer guard.Close() //nolint:errcheck // fails only for an invalid handle

	if err := startGuard(ctx, guard); err != nil {
		cleanupErr := deleteService(guard)
		return fmt.Errorf("start the guard: %w", errors.Join(err, cleanupErr))
	}
	return nil
}

// createGuard registers the guard's service. The caller must close it.
func createGuard(ctx context.Context, args []string) (*mgr.Service, error) {
	manager, err := connect(windows.SC_MANAGER_CONNECT | windows.SC_MANAGER_CREATE_SERVICE)
	if err != nil {
		return nil, err
	}
	defer manager.Disconnect() //nolint:errcheck // fails only for an invalid handle

	settings := scmConfig()
	settings.DisplayName = scmGuardName
	settings.Description = "Rolls back an upgrade of fleet if the new binary is unhealthy."

	// An earlier guard keeps the name until the last handle to it is closed.
	ctx, cancel := context.WithTimeout(ctx, scmDeleteTimeout)
	defer cancel()
	for {
		guard, err := manager.CreateService(scmGuardName, args[0], settings, args[1:]...)
		if !errors.Is(err, windows.ERROR_SERVICE_MARKED_FOR_DELETE) {
			return guard, err
		}
		if !sleep.For(ctx, scmPoll) {
			return nil, err
		}
	}
}

// startGuard makes the guard's service durable, starts it, and waits until it is ready.
func startGuard(ctx context.Context, guard *mgr.Service) error {
	if err := configure(guard); err != nil {
		return err
	}
	if err := flushServices(); err != nil {
		return fmt.Errorf("flush the registry: %w", err)
	}
	if err := guard.Start(); err != nil {
		return err
	}

	ctx, cancel := context.WithTimeoutCause(ctx, guardStartTimeout, errGuardTimeout)
	defer cancel()
	for sleep.For(ctx, scmPoll) {
		status, err := guard.Query()
		switch {
		case err != nil:
			return err
		case status.State == svc.Running:
			return nil
		case status.State == svc.Stopped:
			return fleet.Errorf(fleet.Unavailable, "it exited; see the Application event log")
		}
	}
	return context.Cause(ctx)
}

var regFlushKey = windows.NewLazySystemDLL("advapi32.dll").NewProc("RegFlushKey")

// flushServices writes the registry hive that has all services to disk. Windows would do that only
// later, so a power failure could keep the new binary and lose its guard.
func flushServices() error {
	key, err := registry.OpenKey(registry.LOCAL_MACHINE, scmKey, registry.QUERY_VALUE)
	if err != nil {
		return err
	}
	defer key.Close()

	code, _, _ := regFlushKey.Call(uintptr(key)) //nolint:errcheck // the result is the error code
	if code != 0 {
		return windows.Errno(code)
	}
	return nil
}

// Unguard deletes the guard's service. It disappears once its process has exited.
func (scm) Unguard(context.Context) error {
	_, err := withNamedService(scmGuardName, windows.DELETE, deleteService)
	return err
}

// removeGuard stops and deletes the guard's service, if there is one.
func (s scm) removeGuard(ctx context.Context) error {
	const access = windows.SERVICE_STOP | windows.SERVICE_QUERY_STATUS
	_, err := withNamedService(scmGuardName, access, func(guard *mgr.Service) error {
		return stopService(ctx, guard)
	})
	if err != nil {
		return fmt.Errorf("stop the guard of the last upgrade: %w", err)
	}
	return s.Unguard(ctx)
}

func deleteService(service *mgr.Service) error {
	err := service.Delete()
	if err != nil && !errors.Is(err, windows.ERROR_SERVICE_MARKED_FOR_DELETE) {
		return scmError("remove the service "+service.Name, err)
	}
	return nil
}
