package service

// This file starts, stops and inspects the agent's service through the Windows service control
// manager (SCM). See also scm_install_windows.go and scm_uninstall_windows.go.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/windows"
	"golang.org/x/sys/windows/registry"
	"golang.org/x/sys/windows/svc"
	"golang.org/x/sys/windows/svc/mgr"

	"fleet/node/fleet"
	"fleet/node/system/config"
)

// Service settings and registry paths. Installation metadata is in the service's Parameters
// key, which is deleted with the service.
const (
	// The service's registration.
	scmName        = "fleet"
	scmDisplayName = "fleet"
	scmDescription = "Runs this host's part of its fleet: carries out the commands that its operators send."
	scmRestart     = 5 * time.Second // restart delay after the agent exits
	scmEventLog    = `Get-WinEvent -FilterHashtable @{LogName='Application'; ProviderName='` + scmName + `'} -MaxEvents 50`

	scmKey        = `SYSTEM\CurrentControlSet\Services\` + scmName
	scmParameters = scmKey + `\Parameters`
	eventsKey     = `SYSTEM\CurrentControlSet\Services\EventLog\Application\` + scmName

	configValue = "Config"
	copiedValue = "Copied"
)

const (
	scmStopTimeout = 40 * time.Second // a graceful shutdown plus a margin
	scmPoll        = 200 * time.Millisecond
	// scmPreShutdown is the time that the system gives before it shuts down.
	scmPreShutdown = 30 * time.Second
	// scmResetPeriod is how long the agent must run before its failure count is reset.
	scmResetPeriod = 24 * time.Hour
)

// scm is the service control manager of Windows.
type scm struct{}

func connect(access uint32) (*mgr.Mgr, error) {
	h, err := windows.OpenSCManager(nil, nil, access)
	if err != nil {
		return nil, scmError("connect to the service control manager", err)
	}
	return &mgr.Mgr{Handle: h}, nil
}

// scmError wraps an error with the operation and, for common errors, a hint.
func scmError(doing string, err error) error {
	switch {
	case errors.Is(err, windows.ERROR_ACCESS_DENIED):
		return fleet.Errorf(fleet.Denied, "%s: %w", doing, err).WithHint("run it as an administrator")
	case errors.Is(err, windows.ERROR_SERVICE_MARKED_FOR_DELETE):
		return fleet.Errorf(fleet.Conflict, "%s: %w", doing, err).
			WithHint("the service is marked for deletion but still open in another program: close the Services window and try again")
	}
	return fmt.Errorf("%s: %w", doing, err)
}

// withService opens the agent's service and calls do. exists is false if the service is not installed.
func (scm) withService(access uint32, do func(*mgr.Service) error) (exists bool, err error) {
	return withNamedService(scmName, access, do)
}

func withNamedService(name string, access uint32, do func(*mgr.Service) error) (exists bool, err error) {
	m, err := connect(windows.SC_MANAGER_CONNECT)
	if err != nil {
		return false, err
	}
	defer func() { err = errors.Join(err, m.Disconnect()) }()

	wideName, err := windows.UTF16PtrFromString(name)
	if err != nil {
		return false, err
	}
	h, err := windows.OpenService(m.Handle, wideName, access)
	if errors.Is(err, windows.ERROR_SERVICE_DOES_NOT_EXIST) {
		return false, nil
	}
	if err != nil {
		return false, scmError("open the service "+name, err)
	}

	s := &mgr.Service{Name: name, Handle: h}
	defer func() { err = errors.Join(err, s.Close()) }()
	return true, do(s)
}

// withInstalled is like withService, but a missing service is an error.
func (s scm) withInstalled(access uint32, do func(*mgr.Service) error) error {
	exists, err := s.withService(access, do)
	if err == nil && !exists {
		return errNotInstalled
	}
	return err
}

func (scm) program() program { return program{path: InstallPath, name: InstallPath, run: runCommand} }

// facts reads the metadata that Install wrote. Its ours field is false if there is none.
func (scm) facts() (unitFacts, error) {
	k, err := registry.OpenKey(registry.LOCAL_MACHINE, scmParameters, registry.QUERY_VALUE)
	if errors.Is(err, registry.ErrNotExist) {
		return unitFacts{}, nil
	}
	if err != nil {
		return unitFacts{}, fmt.Errorf("read the service's parameters: %w", err)
	}
	defer k.Close()
	file, _, err := k.GetStringValue(configValue)
	if err != nil {
		return unitFacts{}, nil // not installed by fleet
	}
	copied, _, _ := k.GetIntegerValue(copiedValue) // absent is 0
	return unitFacts{ours: true, config: file, copied: copied != 0}, nil
}

func writeFacts(f unitFacts) (err error) {
	k, _, err := registry.CreateKey(registry.LOCAL_MACHINE, scmParameters, registry.SET_VALUE)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, k.Close()) }()
	var copied uint32
	if f.copied {
		copied = 1
	}
	return errors.Join(k.SetStringValue(configValue, f.config), k.SetDWordValue(copiedValue, copied))
}

var errNotInstalled = fleet.Errorf(fleet.NotFound, "the service is not installed").WithHint("install it with: fleet agent --service")

// Start starts the service and does not wait until it is ready.
func (s scm) Start(context.Context) error {
	return s.withInstalled(windows.SERVICE_START, func(service *mgr.Service) error {
		if err := service.Start(); err != nil && !errors.Is(err, windows.ERROR_SERVICE_ALREADY_RUNNING) {
			return scmError("start the service", err)
		}
		return nil
	})
}

// Stop stops the service and waits for its end.
func (s scm) Stop(ctx context.Context) error {
	return s.withInstalled(windows.SERVICE_STOP|windows.SERVICE_QUERY_STATUS, func(service *mgr.Service) error {
		return stopService(ctx, service)
	})
}

// Disable keeps the service from starting at boot, and stops it.
func (s scm) Disable(ctx context.Context) error {
	const access = windows.SERVICE_STOP | windows.SERVICE_QUERY_STATUS | windows.SERVICE_CHANGE_CONFIG
	return s.withInstalled(access, func(service *mgr.Service) error {
		const same = windows.SERVICE_NO_CHANGE
		if err := windows.ChangeServiceConfig(service.Handle, same, mgr.StartDisabled, same, nil, nil, nil, nil, nil, nil, nil); err != nil {
			return scmError("disable the service", err)
		}
		return stopService(ctx, service)
	})
}

func stopService(ctx context.Context, s *mgr.Service) error {
	ctx, cancel := context.WithTimeout(ctx, scmStopTimeout)
	defer cancel()
	ticker := time.NewTicker(scmPoll)
	defer ticker.Stop()

	for {
		status, err := s.Query()
		if err != nil {
			return scmError("query the service status", err)
		}
		if status.State == svc.Stopped {
			return nil
		}
		if status.State != svc.StopPending {
			if err := requestServiceStop(s); err != nil {
				return err
			}
		}

		select {
		case <-ctx.Done():
			return fleet.Errorf(fleet.Unavailable, "the service has not stopped within %s", scmStopTimeout).
				WithHint("find its process with: sc.exe queryex %s", s.Name)
		case <-ticker.C:
		}
	}
}

// requestServiceStop asks a service to stop. A service that is still starting, or has just stopped,
// rejects the request. That is not an error, because the caller polls and asks again if necessary.
func requestServiceStop(s *mgr.Service) error {
	_, err := s.Control(svc.Stop)
	pollAgain := errors.Is(err, windows.ERROR_SERVICE_CANNOT_ACCEPT_CTRL) ||
		errors.Is(err, windows.ERROR_SERVICE_NOT_ACTIVE) ||
		errors.Is(err, windows.ERROR_INVALID_SERVICE_CONTROL)
	if err != nil && !pollAgain {
		return scmError("stop the service", err)
	}
	return nil
}

// Restart restarts the service and does not wait until it is ready. Like systemd and launchd, it
// kills an agent that does not stop in time. Otherwise a new binary that hangs would block its rollback.
func (s scm) Restart(ctx context.Context) error {
	err := s.Stop(ctx)
	timedOut := fleet.KindOf(err) == fleet.Unavailable || errors.Is(err, windows.ERROR_SERVICE_REQUEST_TIMEOUT)
	if timedOut && ctx.Err() == nil {
		err = s.kill(ctx)
	}
	if err != nil {
		return err
	}
	return s.Start(ctx)
}

// kill ends the service's process, and gives the manager time to notice.
func (s scm) kill(ctx context.Context) error {
	if err := s.withInstalled(windows.SERVICE_QUERY_STATUS, killProcess); err != nil {
		return fmt.Errorf("kill the service, which did not stop: %w", err)
	}

	const noticeTimeout = 10 * time.Second
	ctx, cancel := context.WithTimeout(ctx, noticeTimeout)
	defer cancel()
	_ = s.Stop(ctx) // Wine keeps reporting the old state, but can start the service anyway
	return nil
}

func killProcess(service *mgr.Service) error {
	status, err := service.Query()
	if err != nil {
		return err
	}
	if status.State == svc.Stopped {
		return nil
	}

	agent, err := os.FindProcess(int(status.ProcessId))
	if err != nil {
		return err
	}
	defer agent.Release() //nolint:errcheck // fails only for an invalid handle
	return agent.Kill()
}

// Status combines the manager's status with the metadata in the registry.
func (s scm) Status(context.Context) (Status, error) {
	var st Status
	exists, err := s.withService(windows.SERVICE_QUERY_STATUS, func(service *mgr.Service) error {
		now, err := service.Query()
		if err != nil {
			return scmError("query the service status", err)
		}
		reported := scmFacts{
			state:    uint32(now.State),
			pid:      now.ProcessId,
			exit:     now.Win32ExitCode,
			specific: now.ServiceSpecificExitCode,
		}
		reported.describe(&st)
		st.Stopped = now.State == svc.Stopped
		return nil
	})
	if err != nil {
		return Status{}, err
	}
	if !exists {
		return Status{}, nil
	}

	facts, err := s.facts()
	if err != nil {
		return Status{}, err
	}
	st.Installed = true
	st.Foreign = !facts.ours
	st.Copied = facts.copied
	st.File = `HKLM\` + scmKey
	st.Config = cmp.Or(facts.config, config.DefaultFile)
	if _, err := os.Stat(InstallPath); err == nil {
		st.Program = InstallPath
	}
	return st, nil
}

// Commands returns the commands that restart the service and show its log.
func (scm) Commands() (restart, logs string) { return "Restart-Service " + scmName, scmEventLog }

// Logs returns instructions for reading the event log instead of log lines.
func (scm) Logs(context.Context, int) ([]string, error) {
	return []string{"the agent logs to the Application event log, source " + scmName + ": eventvwr, or " + scmEventLog}, nil
}
