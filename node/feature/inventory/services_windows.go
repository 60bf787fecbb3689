package inventory

import (
	"context"
	"errors"
	"fmt"
	"unsafe"

	"golang.org/x/sys/windows"

	"fleet/node/spec/inventoryspec"
)

func windowsServices(context.Context) (list []inventoryspec.Service, _ error) {
	startTypes := map[int64]string{
		windows.SERVICE_AUTO_START:   "Automatic",
		windows.SERVICE_DEMAND_START: "Manual",
		windows.SERVICE_DISABLED:     "Disabled",
	}
	err := eachService(func(s inventoryspec.Service, _ uint32) {
		// Read the start type from the registry, because QueryServiceConfig fails for some built-in
		// services. If the read fails too, the start type stays empty.
		key, _ := readKey(`SYSTEM\CurrentControlSet\Services\`+s.Name, 0, "Start")
		s.StartType = startTypes[decimal(key["Start"])]
		list = append(list, s)
	})
	return list, err
}

// eachService visits all services except drivers.
func eachService(visit func(s inventoryspec.Service, pid uint32)) error {
	manager, err := windows.OpenSCManager(nil, nil, windows.SC_MANAGER_ENUMERATE_SERVICE)
	if err != nil {
		return fmt.Errorf("open the service control manager: %w", err)
	}
	defer windows.CloseServiceHandle(manager)

	b := make([]byte, 250_000) // the limit is 256 KB
	var needed, count, resume uint32
	for {
		err := windows.EnumServicesStatusEx(manager, windows.SC_ENUM_PROCESS_INFO, windows.SERVICE_WIN32, windows.SERVICE_STATE_ALL,
			&b[0], uint32(len(b)), &needed, &count, &resume, nil)
		partial := errors.Is(err, windows.ERROR_MORE_DATA) && count > 0
		if err != nil && !partial {
			return fmt.Errorf("list services: %w", err)
		}

		for _, s := range unsafe.Slice((*windows.ENUM_SERVICE_STATUS_PROCESS)(unsafe.Pointer(&b[0])), count) {
			p := s.ServiceStatusProcess
			visit(inventoryspec.Service{
				Name:        windows.UTF16PtrToString(s.ServiceName),
				DisplayName: windows.UTF16PtrToString(s.DisplayName),
				Status:      serviceStatus(p.CurrentState, p.Win32ExitCode),
			}, p.ProcessId)
		}
		if err == nil {
			return nil
		}
	}
}
