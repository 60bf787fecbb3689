package inventory

// Conversion of Windows API results to rows. It is portable so that any system can test it.

import (
	"cmp"
	"encoding/binary"
	"errors"
	"net/netip"
	"slices"
	"strings"
	"time"

	"fleet/node/spec/inventoryspec"
)

// windowsName returns the name that SSM reports, given the registry's ProductName. That is
// still "Windows 10" on Windows 11.
func windowsName(product string, build uint32) string {
	const windows11 = 22000
	if build >= windows11 {
		product = strings.Replace(product, "Windows 10", "Windows 11", 1)
	}
	return "Microsoft " + strings.TrimPrefix(cmp.Or(product, "Windows"), "Microsoft ")
}

// installedProgram converts a subkey of the registry key Uninstall, and reports whether to list it.
// Like SSM, it skips updates and hidden components.
func installedProgram(key record, architecture string) (inventoryspec.Application, bool) {
	name, version := key["DisplayName"], key["DisplayVersion"]

	// The name of an update starts with KB and at least six digits.
	const prefixLength = len("KB123456")
	namedAsUpdate := len(name) >= prefixLength && strings.TrimRight(name[:prefixLength], "0123456789") == "KB"
	typedAsUpdate := slices.Contains([]string{"Security Update", "Update Rollup", "Hotfix"}, key["ReleaseType"])
	update := key["ParentKeyName"] != "" || typedAsUpdate || namedAsUpdate
	hidden := decimal(key["SystemComponent"]) != 0

	a := inventoryspec.Application{
		Name:         name,
		Version:      version,
		FullVersion:  version,
		Publisher:    key["Publisher"],
		URL:          key["URLInfoAbout"],
		Summary:      key["Comments"],
		Architecture: architecture,
		Manager:      "windows",
	}
	// Ignore dates in other formats, which depend on an unknown locale.
	a.InstalledTime, _ = time.Parse("20060102", key["InstallDate"])
	return a, name != "" && !update && !hidden
}

// win32States names the values of dwCurrentState.
var win32States = map[uint32]string{
	1: "Stopped",
	2: "Starting",
	3: "Stopping",
	4: "Running",
	5: "Starting", // SERVICE_CONTINUE_PENDING
	6: "Stopping", // SERVICE_PAUSE_PENDING
	7: "Paused",
}

// serviceStatus converts a service's dwCurrentState and dwWin32ExitCode to the words used on
// Linux, so that one rule covers both.
func serviceStatus(state, exitCode uint32) string {
	const neverStarted = 1077 // ERROR_SERVICE_NEVER_STARTED
	status := win32States[state]
	if status == "Stopped" && exitCode != 0 && exitCode != neverStarted {
		return "Failed"
	}
	return status
}

// accountPassword converts an account's flags. Windows does not reveal whether a password is
// blank, only whether it may be.
func accountPassword(flags uint32) string {
	const disabled, lockedOut, notRequired = 0x2, 0x10, 0x20
	switch {
	case flags&(disabled|lockedOut) != 0:
		return "locked"
	case flags&notRequired != 0:
		return "none"
	}
	return "set"
}

// socketTable is the layout of a MIB_*ROW_OWNER_PID structure, in bytes. The process ID is last.
type socketTable struct {
	protocol             string
	rowSize, addressSize int
	addressAt, portAt    int
}

var socketTables = []socketTable{
	{protocol: "tcp", rowSize: 24, addressSize: 4, addressAt: 4, portAt: 8},
	{protocol: "tcp", rowSize: 56, addressSize: 16, addressAt: 0, portAt: 20},
	{protocol: "udp", rowSize: 12, addressSize: 4, addressAt: 0, portAt: 4},
	{protocol: "udp", rowSize: 28, addressSize: 16, addressAt: 0, portAt: 20},
}

var errTruncatedSocketTable = errors.New("the socket table is truncated")

// parse calls add for each row of a table. The table is a 32-bit count, followed by that many rows.
// The count and process IDs are little-endian, but addresses and ports are in network byte order.
func (t socketTable) parse(b []byte, add func(p inventoryspec.Port, pid uint32)) error {
	const countSize, pidSize = 4, 4
	if len(b) < countSize {
		return errTruncatedSocketTable
	}
	count := int64(binary.LittleEndian.Uint32(b))
	rows := b[countSize:]
	if count > int64(len(rows)/t.rowSize) {
		return errTruncatedSocketTable
	}

	for i := range int(count) {
		row := rows[i*t.rowSize:]
		address, _ := netip.AddrFromSlice(row[t.addressAt:][:t.addressSize])
		p := inventoryspec.Port{
			Protocol: t.protocol,
			Address:  address.String(),
			Port:     inventoryspec.N(binary.BigEndian.Uint16(row[t.portAt:])),
		}
		pid := binary.LittleEndian.Uint32(row[t.rowSize-pidSize:])
		add(p, pid)
	}
	return nil
}
