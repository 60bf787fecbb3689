package services

// This file queries, starts, stops and enables Windows services, through the service control manager.

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"unsafe"

	"golang.org/x/sys/windows"
	"golang.org/x/sys/windows/svc"
	"golang.org/x/sys/windows/svc/mgr"

	"fleet/node/feature/resource/converge"
)

// windowsServicePaused is the state of a paused service, which must be continued rather than started.
const windowsServicePaused = "paused"

// windowsService is a service's name, such as "Spooler", not its display name ("Print Spooler").
type windowsService string

func (*Manager) daemon(_ *converge.Step, name string) daemon { return windowsService(name) }

// withHandle opens the service with the given access rights and calls use. It avoids
// mgr.OpenService, which requests full access, because many services deny that even to SYSTEM.
func (w windowsService) withHandle(access uint32, use func(*mgr.Service) error) error {
	name, err := windows.UTF16PtrFromString(string(w))
	if err != nil {
		return err
	}
	manager, err := windows.OpenSCManager(nil, nil, windows.SC_MANAGER_CONNECT)
	if err != nil {
		return fmt.Errorf("connect to the service control manager: %w", err)
	}
	defer windows.CloseServiceHandle(manager)

	h, err := windows.OpenService(manager, name, access)
	if errors.Is(err, windows.ERROR_SERVICE_DOES_NOT_EXIST) {
		// Detect a display name given by mistake. Otherwise the service would be treated as missing,
		// and so as stopped, while it may be running.
		if serviceName, ok := resolveDisplayName(manager, name); ok {
			return fmt.Errorf("this is a display name; use the service name %q", serviceName)
		}
	}
	if err != nil {
		return err
	}
	defer windows.CloseServiceHandle(h)
	return use(&mgr.Service{Name: string(w), Handle: h})
}

var getServiceKeyName = windows.NewLazySystemDLL("advapi32.dll").NewProc("GetServiceKeyNameW")

// resolveDisplayName returns the name of the service that has a display name, if there is one.
func resolveDisplayName(manager windows.Handle, displayName *uint16) (string, bool) {
	const maxServiceName = 256
	var name [maxServiceName + 1]uint16 // with the terminating NUL
	size := uint32(len(name))
	found, _, _ := getServiceKeyName.Call(uintptr(manager), uintptr(unsafe.Pointer(displayName)),
		uintptr(unsafe.Pointer(&name)), uintptr(unsafe.Pointer(&size)))
	if uint32(found) == 0 {
		return "", false
	}
	return windows.UTF16ToString(name[:]), true
}

var startTypeNames = map[uint32]string{
	mgr.StartAutomatic: "automatic",
	mgr.StartManual:    "manual",
	mgr.StartDisabled:  "disabled",
}

func (w windowsService) status(context.Context) (st DaemonStatus, err error) {
	const access = windows.SERVICE_QUERY_STATUS | windows.SERVICE_QUERY_CONFIG
	err = w.withHandle(access, func(s *mgr.Service) (err error) {
		st, err = queryServiceStatus(s)
		return err
	})
	if errors.Is(err, windows.ERROR_SERVICE_DOES_NOT_EXIST) {
		return DaemonStatus{Missing: true, State: daemonStopped}, nil
	}
	return st, err
}

// queryServiceStatus reads a service's configuration, and then its state. If only the second step
// fails, the configuration is returned along with the error.
func queryServiceStatus(s *mgr.Service) (DaemonStatus, error) {
	// Avoid Service.Config, which also reads the description and fails if the description's
	// resource file is missing.
	const maxConfigSize = 8 << 10
	var config struct {
		windows.QUERY_SERVICE_CONFIG
		_ [maxConfigSize]byte // Windows appends the strings that the fields point to
	}
	var sizeNeeded uint32
	if err := windows.QueryServiceConfig(s.Handle, &config.QUERY_SERVICE_CONFIG, maxConfigSize, &sizeNeeded); err != nil {
		return DaemonStatus{}, err
	}
	if config.ServiceType&windows.SERVICE_WIN32 == 0 {
		return DaemonStatus{}, errors.New("it is a driver, not a service")
	}

	current, err := s.Query()
	return DaemonStatus{
		State:   daemonStateOf(current),
		active:  current.State != svc.Stopped,
		pid:     int(current.ProcessId),
		startup: startTypeNames[config.StartType],
		enabled: config.StartType == mgr.StartAutomatic,
		Barred:  config.StartType == mgr.StartDisabled,
	}, err
}

// daemonStateOf translates a service's state. Windows has no state for a failed service, so that
// is inferred from the exit code.
func daemonStateOf(status svc.Status) string {
	switch status.State {
	case svc.Running:
		return DaemonRunning
	case svc.Paused:
		return windowsServicePaused
	case svc.Stopped:
		code := windows.Errno(status.Win32ExitCode)
		if code != 0 && code != windows.ERROR_SERVICE_NEVER_STARTED {
			return DaemonFailed
		}
		return daemonStopped
	}
	return daemonPending
}

func (w windowsService) setEnabled(_ context.Context, on bool) error {
	startType := uint32(mgr.StartManual)
	if on {
		startType = mgr.StartAutomatic
	}
	return w.withHandle(windows.SERVICE_CHANGE_CONFIG, func(s *mgr.Service) error {
		return windows.ChangeServiceConfig(s.Handle, windows.SERVICE_NO_CHANGE, startType, windows.SERVICE_NO_CHANGE,
			nil, nil, nil, nil, nil, nil, nil)
	})
}

func (w windowsService) start(ctx context.Context) error {
	if st, err := w.status(ctx); err == nil && st.State == windowsServicePaused {
		return w.withHandle(windows.SERVICE_PAUSE_CONTINUE, func(s *mgr.Service) error {
			_, err := s.Control(svc.Continue)
			return err
		})
	}

	err := w.withHandle(windows.SERVICE_START, func(s *mgr.Service) error { return s.Start() })
	if errors.Is(err, windows.ERROR_SERVICE_ALREADY_RUNNING) {
		return nil
	}
	return err
}

func (w windowsService) stop(context.Context) error {
	return w.withHandle(windows.SERVICE_STOP|windows.SERVICE_ENUMERATE_DEPENDENTS, func(s *mgr.Service) error {
		_, err := s.Control(svc.Stop)
		switch {
		case errors.Is(err, windows.ERROR_SERVICE_NOT_ACTIVE):
			return nil
		case errors.Is(err, windows.ERROR_DEPENDENT_SERVICES_RUNNING):
			if names, err := s.ListDependentServices(svc.Active); err == nil {
				return fmt.Errorf("stop the services that depend on it first: %s", strings.Join(names, ", "))
			}
		}
		return err
	})
}
