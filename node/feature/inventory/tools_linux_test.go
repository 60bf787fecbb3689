package inventory

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"fleet/node/lib/testcheck"
	"fleet/node/spec/inventoryspec"
	"fleet/node/system/pkgmanager/pkgtest"
	"fleet/node/system/sysfile"
)

// These tests compare the collectors with standard tools on this machine. A test is skipped if
// its tool is missing or fails.

// tool runs a program and returns its output lines.
func tool(t *testing.T, args ...string) []string {
	t.Helper()
	if _, err := exec.LookPath(args[0]); err != nil {
		t.Skipf("%s is not installed", args[0])
	}
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Env = append(os.Environ(), "LC_ALL=C")
	out, err := cmd.Output()
	if err != nil {
		t.Skipf("%s: %v", strings.Join(args, " "), err)
	}
	return strings.Split(strings.TrimSpace(string(out)), "\n")
}

// same compares two sets.
func same(t *testing.T, what string, got, want []string) {
	t.Helper()
	slices.Sort(got)
	slices.Sort(want)
	got, want = slices.Compact(got), slices.Compact(want)
	if slices.Equal(got, want) {
		return
	}
	for _, s := range want {
		if !slices.Contains(got, s) {
			t.Errorf("%s has %q, the inventory does not", what, s)
		}
	}
	for _, s := range got {
		if !slices.Contains(want, s) {
			t.Errorf("the inventory has %q, %s does not", s, what)
		}
	}
}

func TestAgainstDpkg(t *testing.T) {
	var want []string
	for _, line := range tool(t, "dpkg-query", "-W", "-f", "${db:Status-Status} ${Package} ${Version} ${Architecture} ${source:Package}\n") {
		state, rest, _ := strings.Cut(line, " ")
		if state == "installed" || strings.HasPrefix(state, "triggers-") { // those wait for another package
			want = append(want, rest)
		}
	}
	list, err := host{"/"}.dpkg(t.Context())
	testcheck.NoError(t, err)
	same(t, "dpkg-query", lines(list, func(a inventoryspec.Application) string {
		return fmt.Sprintf("%s %s %s %s", a.Name, a.FullVersion, a.Architecture, a.Source)
	}), want)
}

// The test uses a real RPM database with purpose-built packages.
func TestAgainstRpm(t *testing.T) {
	root := t.TempDir()
	db := filepath.Join(root, "var/lib/rpm")
	testcheck.NoError(t, os.MkdirAll(db, 0o700))
	packages, err := filepath.Glob("testdata/rpm/*.rpm")
	if err != nil || len(packages) == 0 {
		t.Fatal("no packages", err)
	}
	install := []string{"rpm", "--dbpath", db, "-i", "--justdb", "--nodeps", "--nosignature", "--ignorearch"}
	tool(t, slices.Concat(install, pkgtest.RPMInstallFlags(), packages)...)
	want := tool(t, "rpm", "--dbpath", db, "-qa", "--qf", "%{NAME} %|EPOCH?{%{EPOCH}:}|%{VERSION}-%{RELEASE} %{ARCH} %{SUMMARY}\n")
	list, err := host{root}.applications(t.Context())
	testcheck.NoError(t, err)
	same(t, "rpm", lines(list, func(a inventoryspec.Application) string {
		return fmt.Sprintf("%s %s %s %s", a.Name, a.FullVersion, a.Architecture, a.Summary)
	}), want)
	if i := slices.IndexFunc(list, func(a inventoryspec.Application) bool { return a.Name == "sample-tool" }); i < 0 {
		t.Error("sample-tool is absent")
	} else if a := list[i]; a.Epoch != "2" || a.Version != "1.4~rc1" || a.Release != "3.el9" || a.Source != "sample-tool" || a.Publisher != "Example Org" || a.InstalledTime.IsZero() {
		t.Errorf("sample-tool is %+v", a)
	}

	t.Run("zeroed pages", func(t *testing.T) {
		file := filepath.Join(db, "rpmdb.sqlite")
		whole, err := os.ReadFile(file)
		if err != nil {
			t.Skip(err) // another database format
		}
		failures := 0
		for _, pages := range [][2]int{{1, 2}, {2, 3}, {len(whole)/4096 - 1, len(whole) / 4096}, {1, len(whole) / 4096}} {
			damaged := slices.Clone(whole)
			clear(damaged[pages[0]*4096 : pages[1]*4096])
			testcheck.NoError(t, os.WriteFile(file, damaged, 0o600))
			got, err := host{root}.rpm(t.Context())
			if err != nil {
				failures++
			} else if len(got) != len(list) {
				t.Errorf("pages %v: %d of %d packages and no error", pages, len(got), len(list))
			}
			t.Log(pages, err)
		}
		if failures == 0 {
			t.Error("no damage was reported")
		}
	})
}

func TestAgainstIP(t *testing.T) {
	var links []struct {
		Name    string `json:"ifname"`
		MAC     string `json:"address"`
		MTU     int
		Address []struct {
			Family, Local string
			Prefix        int `json:"prefixlen"`
		} `json:"addr_info"`
	}
	testcheck.NoError(t, json.Unmarshal([]byte(strings.Join(tool(t, "ip", "-j", "address"), "\n")), &links))
	var want []string
	for _, l := range links {
		want = append(want, fmt.Sprintf("%s mtu %d", l.Name, l.MTU))
		for _, a := range l.Address {
			want = append(want, l.Name+" "+a.Local)
		}
	}
	for _, route := range tool(t, "ip", "-4", "route", "show", "default") {
		if f := strings.Fields(route); len(f) > 4 && f[1] == "via" && f[3] == "dev" {
			want = append(want, f[4]+" via "+f[2])
		}
	}
	list, err := host{"/"}.network()
	testcheck.NoError(t, err)
	var got []string
	for _, n := range list {
		got = append(got, fmt.Sprintf("%s mtu %s", n.Name, n.MTU))
		for _, ip := range []string{n.IPV4, n.IPV6} {
			if ip != "" {
				got = append(got, n.Name+" "+ip)
			}
		}
		if n.Gateway != "" && !strings.Contains(n.Gateway, ":") {
			got = append(got, n.Name+" via "+n.Gateway)
		}
	}
	same(t, "ip", got, want)
}

// Other processes open and close ports concurrently. The inventory must have every port that
// ss lists both before and after, and none that it never lists.
func TestAgainstSS(t *testing.T) {
	ask := func() []string {
		return lines(tool(t, "ss", "-Hltun"), func(s string) string {
			f := strings.Fields(s)
			if len(f) < 5 {
				return s
			}
			at := strings.LastIndex(f[4], ":")
			address, _, _ := strings.Cut(strings.Trim(f[4][:at], "[]"), "%")
			if address == "*" {
				address = "::"
			}
			return f[0] + " " + address + " " + f[4][at+1:]
		})
	}
	before := ask()
	list, err := host{"/"}.ports(t.Context())
	testcheck.NoError(t, err)
	after := ask()
	got := lines(list, func(p inventoryspec.Port) string {
		return p.Protocol + " " + strings.Trim(p.Address, "[]") + " " + string(p.Port)
	})
	for _, s := range before {
		if slices.Contains(after, s) && !slices.Contains(got, s) {
			t.Errorf("ss has %q, the inventory does not", s)
		}
	}
	for _, s := range got {
		if !slices.Contains(before, s) && !slices.Contains(after, s) {
			t.Errorf("the inventory has %q, ss does not", s)
		}
	}
}

func TestAgainstGetent(t *testing.T) {
	want := tool(t, "getent", "-s", "files", "passwd")
	list, err := host{"/"}.users()
	testcheck.NoError(t, err)
	same(t, "getent", lines(list, func(u inventoryspec.User) string {
		return fmt.Sprintf("%s:%s:%s:%s:%s", u.Name, u.UID, u.GID, u.Home, u.Shell)
	}),
		lines(want, func(s string) string {
			f := strings.Split(s, ":")
			return strings.Join([]string{f[0], f[2], f[3], f[5], f[6]}, ":")
		}))
}

func TestAgainstLsblk(t *testing.T) {
	var want []string
	for _, line := range tool(t, "lsblk", "-dbnro", "NAME,TYPE,SIZE") {
		if f := strings.Fields(line); len(f) == 3 && f[1] == "disk" && f[2] != "0" && !strings.HasPrefix(f[0], "zram") && !strings.HasPrefix(f[0], "ram") {
			want = append(want, f[0]+" "+f[2])
		}
	}
	list, err := host{"/"}.disks()
	testcheck.NoError(t, err)
	same(t, "lsblk", lines(list, func(d inventoryspec.Disk) string { return d.Name + " " + string(d.Size) }), want)
}

func TestAgainstDf(t *testing.T) {
	isRemote := func(fileSystem string) bool { return isRemoteMount(sysfile.Mount{Type: fileSystem}) }
	var want []string
	listed := map[string]bool{}
	for _, line := range tool(t, "df", "--output=target,fstype,size", "-B1", "-x", "tmpfs", "-x", "devtmpfs", "-x", "overlay", "-x", "squashfs", "-x", "efivarfs")[1:] {
		fields := strings.Fields(line)
		path := strings.Join(fields[:len(fields)-2], " ")
		fileSystem, size := fields[len(fields)-2], fields[len(fields)-1]
		if isRemote(fileSystem) {
			size = "" // the inventory does not measure these
		}
		listed[path] = true
		want = append(want, path+" "+fileSystem+" "+size)
	}
	list, err := host{"/"}.mounts()
	testcheck.NoError(t, err)

	// df omits mounts that it cannot read, such as other users' FUSE mounts.
	omitted := func(m inventoryspec.Mount) bool { return isRemote(m.FileSystem) && !listed[m.Path] }
	list = slices.DeleteFunc(list, omitted)
	same(t, "df", lines(list, func(m inventoryspec.Mount) string { return m.Path + " " + m.FileSystem + " " + string(m.Size) }), want)
}

func TestAgainstLscpu(t *testing.T) {
	reported := map[string]string{}
	for _, line := range tool(t, "lscpu") {
		key, value, _ := strings.Cut(line, ":")
		reported[strings.TrimSpace(key)] = strings.TrimSpace(value)
	}
	list, err := host{"/"}.system()
	testcheck.NoError(t, err)
	s := list[0]
	for _, c := range []struct{ what, got, want string }{
		{"Model name", s.CPUModel, reported["Model name"]}, {"CPU(s)", string(s.CPUs), reported["CPU(s)"]}, {"Socket(s)", string(s.CPUSockets), reported["Socket(s)"]},
	} {
		if c.got != c.want && c.want != "" {
			t.Errorf("%s is %q, lscpu says %q", c.what, c.got, c.want)
		}
	}
}

func TestAgainstSystemctl(t *testing.T) {
	if !(host{"/"}).has("/run/systemd/system") {
		t.Skip("systemd does not run here")
	}
	var want []string
	for _, line := range tool(t, "systemctl", "list-units", "--all", "--plain", "--no-legend", "--type=service") {
		if f := strings.Fields(line); len(f) > 3 && f[1] != "not-found" {
			want = append(want, f[0]+" "+unitStatus(f[2], f[3]))
		}
	}
	list, err := host{"/"}.services(t.Context())
	testcheck.NoError(t, err)
	got := lines(list, func(s inventoryspec.Service) string { return s.Name + " " + s.Status })
	known := map[string]bool{}
	for _, s := range want {
		name, _, _ := strings.Cut(s, " ")
		known[name] = true
		if !slices.Contains(got, s) {
			t.Errorf("systemctl has %q, the inventory does not", s)
		}
	}
	for _, line := range tool(t, "systemctl", "list-unit-files", "--plain", "--no-legend", "--type=service") {
		f := strings.Fields(line)
		if strings.HasSuffix(f[0], "@.service") {
			continue
		}
		known[f[0]] = true
		if f[1] == "alias" {
			show := func(property string) string { return tool(t, "systemctl", "show", "-P", property, f[0])[0] }
			if s := f[0] + " " + unitStatus(show("ActiveState"), show("SubState")); !slices.Contains(got, s) {
				t.Errorf("systemctl reports the alias %q, the inventory does not", s)
			}
		}
		if f[1] != "alias" && !slices.ContainsFunc(list, func(s inventoryspec.Service) bool { return s.Name == f[0] && s.StartType == startType(f[1]) }) {
			t.Errorf("systemctl has the file %s, %s; the inventory does not", f[0], f[1])
		}
	}
	for _, s := range list {
		if !known[s.Name] && strings.HasSuffix(s.Name, ".service") {
			t.Errorf("the inventory has %s, systemctl does not", s.Name)
		}
	}
}

func TestAgainstSystemctlTimers(t *testing.T) {
	if !(host{"/"}).has("/run/systemd/system") {
		t.Skip("systemd does not run here")
	}
	var want []string
	for _, line := range tool(t, "systemctl", "list-unit-files", "--plain", "--no-legend", "--type=timer") {
		if f := strings.Fields(line); !strings.HasSuffix(f[0], "@.timer") && f[1] != "masked" && f[1] != "alias" {
			wanted := tool(t, "systemctl", "show", "-P", "WantedBy", f[0])[0] // works for static units too
			want = append(want, fmt.Sprintf("%s %t", f[0], wanted != ""))
		}
	}
	list, err := host{"/"}.timers()
	testcheck.NoError(t, err)
	list = slices.DeleteFunc(list, func(t inventoryspec.Timer) bool { return t.Manager != "systemd" })
	same(t, "systemctl", lines(list, func(t inventoryspec.Timer) string { return fmt.Sprintf("%s %t", t.Name, t.Enabled == "1") }), want)
}

func TestAgainstOpenssl(t *testing.T) {
	h := tree(t, map[string]string{"/etc/nginx/nginx.conf": "ssl_certificate web.pem;"})
	file := h.path("/etc/nginx/web.pem")
	tool(t, "openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-days", "30", "-subj", "/O=Example/CN=web1",
		"-addext", "subjectAltName=DNS:web1.example.org,IP:10.0.0.1", "-keyout", h.path("/etc/nginx/web.key"), "-out", file)
	reported := map[string]string{}
	for _, line := range tool(t, "openssl", "x509", "-in", file, "-noout", "-enddate", "-fingerprint", "-sha256", "-dateopt", "iso_8601") {
		name, value, _ := strings.Cut(line, "=")
		reported[name] = value
	}
	list, err := h.certificates(t.Context())
	if err != nil || len(list) != 1 {
		t.Fatalf("%d certificates, %v; want one", len(list), err)
	}
	c := list[0]
	if end := c.NotAfter.UTC().Format("2006-01-02 15:04:05Z"); end != reported["notAfter"] {
		t.Errorf("certificate expires at %s, openssl reports %q", end, reported["notAfter"])
	}
	if print := strings.ToLower(strings.ReplaceAll(reported["sha256 Fingerprint"], ":", "")); c.Fingerprint != print {
		t.Errorf("its fingerprint is %s, openssl says %q", c.Fingerprint, print)
	}
	if c.Path != "/etc/nginx/web.pem" || c.Subject != "CN=web1,O=Example" || c.Names != "web1.example.org,10.0.0.1" || c.Key != "ECDSA P-256" {
		t.Errorf("unexpected certificate %+v", c)
	}
}

func TestAgainstUname(t *testing.T) {
	list, err := host{"/"}.kernels()
	testcheck.NoError(t, err)
	reported := strings.Fields(tool(t, "uname", "-r", "-m", "-n")[0]) // name, release, machine
	i := host{"/"}.instance()
	if got := []string{i.ComputerName, list[0].Release, i.Architecture}; list[0].Running != "1" || !slices.Equal(got, reported) {
		t.Errorf("name, kernel and machine are %q, uname says %q", got, reported)
	}
}
