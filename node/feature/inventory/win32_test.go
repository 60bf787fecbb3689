package inventory

import (
	"encoding/hex"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"fleet/node/lib/testcheck"
	"fleet/node/spec/inventoryspec"
)

func TestWin32Values(t *testing.T) {
	equal(t, []string{windowsName("Windows 10 Pro", 19045), windowsName("Windows 10 Pro", 22000), windowsName("Windows Server 2025 Standard", 26100)},
		[]string{"Microsoft Windows 10 Pro", "Microsoft Windows 11 Pro", "Microsoft Windows Server 2025 Standard"})
	equal(t, []string{serviceStatus(1, 0), serviceStatus(1, 1077), serviceStatus(1, 1067), serviceStatus(4, 1067), serviceStatus(7, 0), serviceStatus(8, 0)},
		[]string{"Stopped", "Stopped", "Failed", "Running", "Paused", ""})
	equal(t, lines([]uint32{0x201, 0x221, 0x223, 0x211}, accountPassword), []string{"set", "none", "locked", "locked"})
	for _, s := range []string{"10/23/2013", "23-10-2013", "20131023", "01cecff000000000"} {
		equal(t, []string{s, installDate(s).UTC().Format(time.DateOnly)}, []string{s, "2013-10-23"})
	}
	for _, c := range []struct {
		name, value string
		listed      bool
	}{
		{"SystemComponent", "0", true}, {"SystemComponent", "1", false}, {"ParentKeyName", "Office", false}, {"ReleaseType", "Hotfix", false},
		{"DisplayName", "", false}, {"DisplayName", "KB2565063", false}, {"DisplayName", "KB Reader 2", true},
	} {
		key := record{"DisplayName": "Editor"}
		key[c.name] = c.value
		if _, listed := installedProgram(key, ""); listed != c.listed {
			t.Errorf("%v: listed is %v", key, listed)
		}
	}
}

func TestWMIRows(t *testing.T) {
	cpu := record{"Name": "Xeon", "MaxClockSpeed": "2100", "NumberOfCores": "4", "NumberOfLogicalProcessors": "8"}
	fix := record{"HotFixID": "KB2", "Description": "Update", "InstalledOn": "2/3/2024", "InstalledBy": "SYSTEM"}
	classes := map[string][]record{
		"Win32_Processor":           {cpu, cpu},
		"Win32_ComputerSystem":      {{"Manufacturer": "Microsoft", "Model": "Virtual Machine", "TotalPhysicalMemory": "8589934592"}},
		"Win32_BIOS":                {{"SerialNumber": "Default string"}},
		"Win32_DiskDrive":           {{"DeviceID": `\\.\PHYSICALDRIVE0`, "Size": "512", "MediaType": "Fixed hard disk media"}, {"Model": "Card reader"}},
		"Win32_QuickFixEngineering": {fix, {"HotFixID": "KB1"}, fix},
	}
	failing := ""
	query := wmi(func(class string, _ ...string) ([]record, error) {
		if class == failing {
			return nil, errors.New("access denied")
		}
		return classes[class], nil
	})
	all := nativeCollectors{"1": collectRows(query.system), "2": collectRows(query.disks), "3": collectSortedRows(query.updates)}
	rows, err := collectAll(t, all)
	testcheck.NoError(t, err)
	equal(t, rows, []string{
		"Xeon|8|16|2100|2|true|8589934592||Microsoft|Virtual Machine||microsoft", "PHYSICALDRIVE0|512||||0", "KB1|||", "KB2|Update|2024-02-03T00:00:00Z|SYSTEM",
	})
	for failing = range classes {
		if _, err := collectAll(t, all); err == nil {
			t.Errorf("the failure of %s is not reported", failing)
		}
	}
	failing, classes = "", nil
	if _, err := query.disks(t.Context()); err == nil {
		t.Error("a host without disks is accepted")
	}
}

func TestTCPTables(t *testing.T) {
	const one, listen, port, pid, zero = "01000000", "02000000", "0d3d0000", "e8030000", "00000000"
	var got []string
	for i, row := range []string{listen + "7f000001" + port + zero + zero + pid, strings.Repeat(zero, 5) + port + strings.Repeat(zero, 6) + listen + pid} {
		b, _ := hex.DecodeString(one + row)
		testcheck.NoError(t, socketTables[i].parse(b, func(p inventoryspec.Port, pid uint32) {
			got = append(got, fmt.Sprintf("%s %s %d", p.Address, p.Port, pid))
		}))
	}
	equal(t, got, []string{"127.0.0.1 3389 1000", ":: 3389 1000"})
}

func FuzzWin32(f *testing.F) {
	f.Add("\x01\x00\x00\x00\x7f\x00\x00\x01\x00\x35\x00\x00\x04\x00\x00\x00")
	f.Add("\xff\xff\xff\xff")
	f.Fuzz(func(t *testing.T, s string) {
		installDate(s)
		installedProgram(record{"DisplayName": s, "InstallDate": s}, "")
		for _, table := range socketTables {
			rows := 0
			if err := table.parse([]byte(s), func(inventoryspec.Port, uint32) { rows++ }); err == nil && 4+rows*table.rowSize > len(s) {
				t.Errorf("%v: %d rows in %d bytes", table, rows, len(s))
			}
		}
	})
}
