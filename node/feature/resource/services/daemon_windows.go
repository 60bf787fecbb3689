package services

// Services of the service control manager.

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

// windowsService is a service's name, not its display name.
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
		var key [257]uint16
		size := uint32(len(key))
		ok, _, _ := getServiceKeyName.Call(uintptr(manager), uintptr(unsafe.Pointer(name)),
			uintptr(unsafe.Pointer(&key)), uintptr(unsafe.Pointer(&size)))
		if uint32(ok) != 0 {
			return fmt.Errorf("this is a display name; use the service name %q", windows.UTF16ToString(key[:]))
		}
	}
	if err != nil {
		return err
	}
	defer windows.CloseServiceHandle(h)
	return use(&mgr.Service{Name: string(w), Handle: h})
}

var getServiceKeyName = windows.NewLazySystemDLL("advapi32.dll").NewProc("GetServiceKeyNameW")

var startTypeNames = map[uint32]string{
	mgr.StartAutomatic: "automatic",
	mgr.StartManual:    "manual",
	mgr.StartDisabled:  "disabled",
}

func (w windowsService) status(context.Context) (st DaemonStatus, err error) {
	err = w.withHandle(windows.SERVICE_QUERY_STATUS|windows.SERVICE_QUERY_CONFIG, func(s *mgr.Service) error {
		// Avoid Service.Config, which also reads the description and fails if the description's
		// resource file is missing.
		var c struct {
			windows.QUERY_SERVICE_CONFIG
			_ [8 << 10]byte
		}
		if err := windows.QueryServiceConfig(s.Handle, &c.QUERY_SERVICE_CONFIG, 8<<10, new(uint32)); err != nil {
			return err
		}
		if c.ServiceType&windows.SERVICE_WIN32 == 0 {
			return errors.New("it is a driver, not a service")
		}

		now, err := s.Query()
		st = DaemonStatus{
			State:   daemonPending,
			active:  now.State != svc.Stopped,
			pid:     int(now.ProcessId),
			startup: startTypeNames[c.StartType],
			enabled: c.StartType == mgr.StartAutomatic,
			Barred:  c.StartType == mgr.StartDisabled,
		}
		switch now.State {
		case svc.Running:
			st.State = DaemonRunning
		case svc.Paused:
			st.State = "paused"
		case svc.Stopped:
			st.State = daemonStopped
			if code := windows.Errno(now.Win32ExitCode); code != 0 && code != windows.ERROR_SERVICE_NEVER_STARTED {
				st.State = DaemonFailed
			}
		}
		return err
	})
	if errors.Is(err, windows.ERROR_SERVICE_DOES_NOT_EXIST) {
		return DaemonStatus{Missing: true, State: daemonStopped}, nil
	}
	return st, err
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
	if st, err := w.status(ctx); err == nil && st.State == "paused" {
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
