package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"
	"unsafe"

	"golang.org/x/sys/windows"
	"golang.org/x/sys/windows/registry"
	"golang.org/x/sys/windows/svc"
	"golang.org/x/sys/windows/svc/eventlog"
	"golang.org/x/sys/windows/svc/mgr"

	"fleet/node/fleet"
	"fleet/node/lib/inuse"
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
		now, err := s.Query()
		if err != nil {
			return scmError("query the service status", err)
		}
		switch now.State {
		case svc.Stopped:
			return nil
		case svc.StopPending:
			// The service is already stopping, so only wait.
		default:
			// A starting service rejects the request, which is retried on the next poll.
			_, err := s.Control(svc.Stop)
			pollAgain := errors.Is(err, windows.ERROR_SERVICE_CANNOT_ACCEPT_CTRL) ||
				errors.Is(err, windows.ERROR_SERVICE_NOT_ACTIVE) ||
				errors.Is(err, windows.ERROR_INVALID_SERVICE_CONTROL)
			if err != nil && !pollAgain {
				return scmError("stop the service", err)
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

	// The guard goes before the agent, or it could restore the binary and start the agent again.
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

// Commands returns the commands that restart the service and show its log.
func (scm) Commands() (restart, logs string) { return "Restart-Service " + scmName, scmEventLog }

// Logs returns instructions for reading the event log instead of log lines.
func (scm) Logs(context.Context, int) ([]string, error) {
	return []string{"the agent logs to the Application event log, source " + scmName + ": eventvwr, or " + scmEventLog}, nil
}
