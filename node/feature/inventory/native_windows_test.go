package inventory

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/windows"

	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/inventoryspec"
)

// systemTool runs a Windows tool and returns its output. It strips NUL bytes, which is enough
// to decode UTF-16 output that has only ASCII characters.
func systemTool(t *testing.T, args ...string) string {
	t.Helper()
	out, err := exec.Command(args[0], args[1:]...).CombinedOutput()
	if err != nil {
		t.Fatalf("%q: %v: %s", args, err, out)
	}
	return strings.ReplaceAll(string(out), "\x00", "")
}

func toolShows(t *testing.T, value string, args ...string) {
	t.Helper()
	if out := systemTool(t, args...); value == "" || !strings.Contains(out, value) {
		t.Errorf("%q does not show %q: %s", args, value, out)
	}
}

// collected runs the agent's collector of a type and returns the first row that has the wanted values.
func collected(t *testing.T, typ string, want record) record {
	t.Helper()
	own := New(&fakeHost{key: identity.KeyFromSeed([32]byte{1})}, "").own
	c, err := own[slices.IndexFunc(own, func(c *collector) bool { return c.typ == typ })].collect(t.Context())
	testcheck.NoError(t, err)
	for _, values := range c.Rows {
		row, matches := record{}, 0
		for i, name := range c.Attributes {
			row[name] = values[i]
			if value, ok := want[name]; ok && strings.EqualFold(value, values[i]) {
				matches++
			}
		}
		if matches == len(want) {
			return row
		}
	}
	t.Fatalf("%s has no row with %v: %q", typ, want, c.Rows)
	return nil
}

func needAdministrator(t *testing.T) {
	t.Helper()
	manager, err := windows.OpenSCManager(nil, nil, windows.SC_MANAGER_CREATE_SERVICE)
	if err != nil {
		t.Skip("requires an administrator")
	}
	windows.CloseServiceHandle(manager)
}

func TestWindowsInstance(t *testing.T) {
	version := collected(t, "AWS:InstanceInformation", record{"PlatformType": "Windows"})["PlatformVersion"]
	toolShows(t, version, "cmd", "/c", "ver")
	toolShows(t, strings.TrimSuffix(collected(t, "Fleet:Kernel", nil)["Release"], ".0"), "cmd", "/c", "ver")
	collected(t, "AWS:Network", record{"IPV4": "127.0.0.1", "SubnetMask": "255.0.0.0", "State": "up"})
	if drive := collected(t, "Fleet:Mount", record{"Path": os.Getenv("SystemDrive") + `\`, "FileSystem": "NTFS"}); decimal(drive["Size"]) < 1<<20 {
		t.Errorf("the system drive has no size: %v", drive)
	}
}

func TestWindowsApplications(t *testing.T) {
	needAdministrator(t)
	for architecture, software := range map[string]string{"x86_64": `SOFTWARE`, "i386": `SOFTWARE\WOW6432Node`} {
		key, name := `HKLM\`+software+`\Microsoft\Windows\CurrentVersion\Uninstall\fleet-test`, "Büro "+architecture
		systemTool(t, "reg", "add", key, "/f", "/v", "DisplayName", "/d", name)
		defer systemTool(t, "reg", "delete", key, "/f")
		systemTool(t, "reg", "add", key, "/f", "/v", "DisplayVersion", "/d", "24.08")
		systemTool(t, "reg", "add", key, "/f", "/v", "InstallDate", "/t", "REG_DWORD", "/d", "20240131")
		systemTool(t, "reg", "add", key, "/f", "/v", "Publisher", "/t", "REG_BINARY", "/d", "ff")
		collected(t, "AWS:Application", record{"Name": name, "Architecture": architecture, "Version": "24.08", "InstalledTime": "2024-01-31T00:00:00Z"})
	}
}

func TestWindowsServices(t *testing.T) {
	collected(t, "AWS:Service", record{"Name": "EventLog", "Status": "Running", "StartType": "Automatic"})
	needAdministrator(t)
	for start, want := range map[string]string{"demand": "Manual", "disabled": "Disabled"} {
		name := "fleet-test-" + start
		systemTool(t, "sc", "create", name, "binpath=", `C:\none.exe`, "start=", start, "displayname=", "Test "+start)
		defer systemTool(t, "sc", "delete", name)
		collected(t, "AWS:Service", record{"Name": name, "DisplayName": "Test " + start, "Status": "Stopped", "StartType": want})
	}
}

func TestWindowsPorts(t *testing.T) {
	program, err := os.Executable()
	testcheck.NoError(t, err)
	for _, ip := range []string{"127.0.0.1", "::1"} {
		tcp, err := net.Listen("tcp", net.JoinHostPort(ip, "0"))
		if err != nil && ip == "::1" {
			t.Skip("no IPv6")
		}
		testcheck.NoError(t, err)
		defer tcp.Close()
		udp, err := net.ListenPacket("udp", net.JoinHostPort(ip, "0"))
		testcheck.NoError(t, err)
		defer udp.Close()
		for protocol, port := range map[string]int{"tcp": tcp.Addr().(*net.TCPAddr).Port, "udp": udp.LocalAddr().(*net.UDPAddr).Port} {
			p := collected(t, "Fleet:Port", record{"Protocol": protocol, "Address": ip, "Port": fmt.Sprint(port)})
			if protocol == "tcp" && windows.NewLazySystemDLL("ntdll.dll").NewProc("wine_get_version").Find() == nil {
				continue // Wine 8 returns no process ID
			}
			if p["Program"] != filepath.Base(program) || !strings.Contains(p["Owner"], `\`) {
				t.Errorf("wrong program or account in %v", p)
			}
		}
	}
}

func TestWindowsUsers(t *testing.T) {
	if u := collected(t, "Fleet:User", record{"Name": os.Getenv("USERNAME")}); u["Groups"] == "" || u["Password"] == "" {
		t.Errorf("incomplete account: %v", u)
	}
}

func TestWindowsWMI(t *testing.T) {
	if list, err := queryWMI("Win32_Processor WHERE", "Name"); err == nil {
		t.Errorf("an invalid query returned %v", list)
	}
	system, disk, update := collected(t, "AWS:InstanceDetailedInformation", nil), collected(t, "Fleet:Disk", nil), collected(t, inventoryspec.WindowsUpdateType, nil)
	if _, err := exec.LookPath("wmic"); err != nil {
		t.Skip("no wmic to compare with")
	}
	toolShows(t, system["CPUModel"], "wmic", "path", "Win32_Processor", "get", "Name")
	toolShows(t, system["CPUs"], "wmic", "path", "Win32_ComputerSystem", "get", "NumberOfLogicalProcessors")
	toolShows(t, system["Memory"], "wmic", "path", "Win32_ComputerSystem", "get", "TotalPhysicalMemory")
	toolShows(t, disk["Size"], "wmic", "path", "Win32_DiskDrive", "get", "Size")
	toolShows(t, update["HotFixId"], "wmic", "path", "Win32_QuickFixEngineering", "get", "HotFixID")
}

func TestWindowsInventoryDirectory(t *testing.T) {
	dir := tree(t, map[string]string{"app/Web.CONFIG": "x", "rack.json": `{"TypeName": "Custom:Rack", "Content": {"Unit": 7}}`}).root
	for _, pattern := range []string{dir + `\**\*.config`, dir + `/app/Web.CONFIG`, dir[:3] + "?" + dir[4:] + `\app\`} {
		testcheck.NoError(t, os.WriteFile(filepath.Join(dir, patternFile), []byte(pattern), 0o600))
		list, err := host{"/"}.files(t.Context(), dir)
		testcheck.NoError(t, err)
		equal(t, lines(list, func(f inventoryspec.File) string { return f.Path }), []string{filepath.ToSlash(dir) + "/app/Web.CONFIG"})
	}
	equal(t, host{"/"}.readCustomTypes(dir)[0].content.Rows, [][]string{{"7"}})
}
