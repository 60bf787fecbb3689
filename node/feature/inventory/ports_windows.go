package inventory

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"unsafe"

	"golang.org/x/sys/windows"

	"fleet/node/spec/inventoryspec"
)

var (
	iphlpapi            = windows.NewLazySystemDLL("iphlpapi.dll")
	getExtendedTcpTable = iphlpapi.NewProc("GetExtendedTcpTable")
	getExtendedUdpTable = iphlpapi.NewProc("GetExtendedUdpTable")
)

func windowsPorts(context.Context) (list []inventoryspec.Port, _ error) {
	byProcess := map[uint32][]inventoryspec.Port{}
	for _, t := range socketTables {
		b, err := withBuffer(t.read)
		if err == nil {
			err = t.parse(b, func(p inventoryspec.Port, pid uint32) { byProcess[pid] = append(byProcess[pid], p) })
		}
		if err != nil {
			return nil, fmt.Errorf("list %s ports: %w", t.protocol, err)
		}
	}

	services := map[uint32][]string{}
	if err := eachService(func(s inventoryspec.Service, pid uint32) { services[pid] = append(services[pid], s.Name) }); err != nil {
		return nil, err
	}
	delete(services, 0) // stopped services have PID 0

	for pid, ports := range byProcess {
		program, account := describeProcess(pid)
		for _, p := range ports {
			p.Program = program
			p.Owner = account
			p.Service = strings.Join(services[pid], ",")
			list = append(list, p)
		}
	}
	return list, nil
}

func (t socketTable) read(buffer *byte, size *uint32) error {
	const tcpOwnerPIDListener, udpOwnerPID = 3, 1
	get, class := getExtendedTcpTable, tcpOwnerPIDListener
	if t.protocol == "udp" {
		get, class = getExtendedUdpTable, udpOwnerPID
	}

	family := windows.AF_INET
	if t.addressSize == 16 {
		family = windows.AF_INET6
	}
	return statusError(get.Call(uintptr(unsafe.Pointer(buffer)), uintptr(unsafe.Pointer(size)), 0, uintptr(family), uintptr(class), 0))
}

// describeProcess returns empty strings for a process that is protected or has exited.
func describeProcess(pid uint32) (program, account string) {
	if pid == 4 { // the kernel, which listens for SMB and HTTP.sys
		program = "System"
	}
	process, err := windows.OpenProcess(windows.PROCESS_QUERY_LIMITED_INFORMATION, false, pid)
	if err != nil {
		return program, ""
	}
	defer windows.CloseHandle(process)

	path := make([]uint16, windows.MAX_LONG_PATH)
	size := uint32(len(path))
	if windows.QueryFullProcessImageName(process, 0, &path[0], &size) == nil {
		program = filepath.Base(windows.UTF16ToString(path))
	}

	var token windows.Token
	if windows.OpenProcessToken(process, windows.TOKEN_QUERY, &token) != nil {
		return program, ""
	}
	defer token.Close()
	user, err := token.GetTokenUser()
	if err != nil {
		return program, ""
	}

	name, domain, _, err := user.User.Sid.LookupAccount("")
	if err != nil {
		return program, user.User.Sid.String()
	}
	return program, domain + `\` + name
}
