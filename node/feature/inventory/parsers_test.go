package inventory

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/inventoryspec"
	"fleet/node/system/service"
)

// tree returns a host whose root directory contains the given files.
func tree(t *testing.T, files map[string]string) host {
	t.Helper()
	root := t.TempDir()
	for name, text := range files {
		at := filepath.Join(root, name)
		testcheck.NoError(t, os.MkdirAll(filepath.Dir(at), 0o700))
		testcheck.NoError(t, os.WriteFile(at, []byte(text), 0o600))
	}
	return host{root}
}

func equal[T any](t *testing.T, got, want []T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got\n%+v\nwant\n%+v", got, want)
	}
}

func lines[T any](list []T, f func(T) string) []string {
	var all []string
	for _, row := range list {
		all = append(all, f(row))
	}
	return all
}

const debianStatus = `Package: openssl
Status: install ok installed
Priority: optional
Section: utils
Maintainer: Someone <someone@example.org>
Architecture: amd64
Multi-Arch: foreign
Version: 1:3.0.17-1~deb12u2
Depends: libc6 (>= 2.34), libssl3 (>= 3.0.17)
Conffiles:
 /etc/ssl/openssl.cnf 0123456789abcdef0123456789abcdef
Description: Secure Sockets Layer toolkit
 It has a
 .
 Version: of its own in here
Homepage: https://example.org/

Package: gone
Status: deinstall ok config-files
Architecture: all
Version: 1

Package: libheld
Status: hold ok installed
Architecture: i386
Source: held (2.0-1)
Version: 2.0-1+b1
Built-Using: compiler (= 1)

Package: boot
Status: install ok installed
Source: boot-signed
Built-Using: boot (= 2)
Version: 1+2
`

func TestDpkgStatus(t *testing.T) {
	want := []inventoryspec.Application{
		{Name: "openssl", ApplicationType: "utils", Publisher: "Someone <someone@example.org>", Version: "3.0.17", Release: "1~deb12u2", Epoch: "1",
			Architecture: "amd64", URL: "https://example.org/", Summary: "Secure Sockets Layer toolkit", FullVersion: "1:3.0.17-1~deb12u2", Source: "openssl", Manager: "dpkg",
			SourceVersion: "1:3.0.17-1~deb12u2"},
		{Name: "libheld", Version: "2.0", Release: "1+b1", Architecture: "i386", FullVersion: "2.0-1+b1", Source: "held", Manager: "dpkg", SourceVersion: "2.0-1"},
		{Name: "boot", Version: "1+2", FullVersion: "1+2", Source: "boot-signed", Manager: "dpkg", SourceVersion: "1+2", BuiltUsing: "boot (= 2)"},
	}
	for _, text := range []string{debianStatus, strings.ReplaceAll(debianStatus, "\n", "\r\n"), debianStatus[:len(debianStatus)-1]} {
		got, err := parseDpkg(strings.NewReader(text))
		testcheck.NoError(t, err)
		equal(t, got, want)
	}
}

func TestRepositories(t *testing.T) {
	const list, sources, repo = "/etc/apt/sources.list", "/etc/apt/sources.list.d/a.sources", "/etc/yum.repos.d/a.repo"
	got, err := tree(t, map[string]string{
		list:           "deb [ arch=amd64 ] file:/m one main # note\n# deb file:/m comment main\ndeb-src file:/m source main\ndeb file:/m two main",
		sources:        "Types: deb deb-src\n# Enabled: no\nSuites: three four\n\nTypes: deb\nSuites: off\nEnabled: No\n\nTypes: deb-src\nSuites: source\n",
		repo:           "[five]\nname=a\n#enabled=0\n[off]\r\nenabled = 0\r\n[six]\nenabled=1\nenabled_metadata=0",
		repo + ".save": "[saved]",
	}).repositories()
	testcheck.NoError(t, err)
	equal(t, got, []inventoryspec.Repository{{Name: "one", File: list}, {Name: "two", File: list}, {Name: "three", File: sources}, {Name: "four", File: sources}, {Name: "five", File: repo}, {Name: "six", File: repo}})
}

func TestApk(t *testing.T) {
	h := tree(t, map[string]string{"/lib/apk/db/installed": "C:Q1abc=\nP:busybox\nV:1.36.1-r29\nA:x86_64\nS:1\nT:Size optimized toolbox\nU:https://example.org/\nL:GPL\no:busybox\n" +
		"m:Someone <s@example.org>\nt:1718000000\nD:so:libc.musl-x86_64.so.1\nF:bin\nR:busybox\na:0:0:755\n\nP:musl\nV:1.2.5-r0\nA:x86_64\n\n"})
	got, err := h.applications(t.Context())
	testcheck.NoError(t, err)
	equal(t, got, []inventoryspec.Application{
		{Name: "busybox", Publisher: "Someone <s@example.org>", Version: "1.36.1", Release: "r29", Architecture: "x86_64", URL: "https://example.org/",
			Summary: "Size optimized toolbox", FullVersion: "1.36.1-r29", Source: "busybox", Manager: "apk"},
		{Name: "musl", Version: "1.2.5", Release: "r0", Architecture: "x86_64", FullVersion: "1.2.5-r0", Manager: "apk"},
	})
}

func TestSnapsAreApplications(t *testing.T) {
	h := tree(t, map[string]string{
		"/lib/apk/db/installed":            "P:musl\nV:1.2.5-r0\n\n",
		"/var/lib/snapd/snaps/lxd_7.snap":  "",
		"/snap/lxd/current/meta/snap.yaml": "version: 5.0.3\n",
	})
	got, err := h.applications(t.Context())
	testcheck.NoError(t, err)
	equal(t, got[:1], []inventoryspec.Application{{Name: "lxd", ApplicationType: "app", Version: "5.0.3", FullVersion: "5.0.3", Manager: "snap"}})
}

func TestUnits(t *testing.T) {
	equal(t, joinUnits([]service.LoadedUnit{
		{Name: "ssh.service", Description: "OpenBSD Secure Shell server", Load: "loaded", Active: "active", Sub: "running"},
		{Name: "getty@tty1.service", Load: "loaded", Active: "active", Sub: "running"},
		{Name: "auditd.service", Load: "not-found", Active: "inactive", Sub: "dead"},
		{Name: "removed.service", Load: "not-found", Active: "failed", Sub: "failed"},
		{Name: "setup.service", Load: "loaded", Active: "active", Sub: "exited"},
	}, []service.UnitFile{
		{Path: "/lib/systemd/system/ssh.service", State: "enabled"}, {Path: "/lib/systemd/system/getty@.service", State: "enabled"},
		{Path: "/lib/systemd/system/setup.service", State: "static"}, {Path: "/etc/systemd/system/cups.service", State: "masked"},
	}), []inventoryspec.Service{
		{Name: "cups.service", Status: "Stopped", StartType: "Disabled"},
		{Name: "getty@tty1.service", Status: "Running", StartType: "Automatic"},
		{Name: "removed.service", Status: "Failed"},
		{Name: "setup.service", Status: "Exited", StartType: "Manual"},
		{Name: "ssh.service", DisplayName: "OpenBSD Secure Shell server", Status: "Running", StartType: "Automatic"},
	})
}

func TestOpenRC(t *testing.T) {
	h := tree(t, map[string]string{
		"/run/openrc/softlevel": "default", "/etc/init.d/sshd": "", "/etc/init.d/crond": "", "/etc/init.d/nginx": "", "/etc/init.d/functions.sh": "",
		"/run/openrc/started/sshd": "", "/run/openrc/failed/nginx": "", "/etc/runlevels/default/sshd": "", "/etc/runlevels/default/nginx": "",
	})
	got, err := h.services(t.Context())
	testcheck.NoError(t, err)
	equal(t, got, []inventoryspec.Service{
		{Name: "crond", Status: "Stopped", StartType: "Manual"}, {Name: "nginx", Status: "Failed", StartType: "Automatic"},
		{Name: "sshd", Status: "Running", StartType: "Automatic"},
	})
}

func TestTimers(t *testing.T) {
	h := tree(t, map[string]string{
		"/etc/crontab":                                         "SHELL=/bin/sh\n# m h dom mon dow user command\n17 *\t* * *\troot\tcd / && run-parts /etc/cron.hourly\n",
		"/etc/cron.d/backup":                                   "@daily backup /usr/bin/backup --password hunter2 --to https://me:pw@example.org/\n",
		"/etc/cron.d/backup.dpkg-old":                          "@daily root /bin/false\n",
		"/var/spool/cron/crontabs/alice":                       "*/5 * * * * echo \"a  b\"\n",
		"/lib/systemd/system/fstrim.timer":                     "[Timer]\nOnCalendar=weekly\nAccuracySec=1h\n",
		"/lib/systemd/system/boot.timer":                       "[Timer]\nOnBootSec=15min\nUnit=other.service\n",
		"/etc/systemd/system/timers.target.wants/fstrim.timer": "",
	})
	got, err := h.timers()
	testcheck.NoError(t, err)
	equal(t, got, []inventoryspec.Timer{
		{Name: "/etc/crontab 2", Manager: "cron", Schedule: "17 * * * *", Owner: "root", Command: "cd / && run-parts /etc/cron.hourly", Enabled: "1"},
		{Name: "/etc/cron.d/backup 1", Manager: "cron", Schedule: "@daily", Owner: "backup", Command: "/usr/bin/backup --password *** --to https://me:***@example.org/", Enabled: "1"},
		{Name: "/var/spool/cron/crontabs/alice 1", Manager: "cron", Schedule: "*/5 * * * *", Owner: "alice", Command: `echo "a  b"`, Enabled: "1"},
		{Name: "boot.timer", Manager: "systemd", Schedule: "OnBootSec=15min", Owner: "root", Command: "other.service", Enabled: "0"},
		{Name: "fstrim.timer", Manager: "systemd", Schedule: "weekly", Owner: "root", Command: "fstrim.service", Enabled: "1"},
	})
}

func TestUsers(t *testing.T) {
	h := tree(t, map[string]string{
		"/etc/passwd": "root:x:0:0:root:/root:/bin/bash\nalice:x:1000:1000:Alice,Room 1,,:/home/alice:/bin/sh\nopen::1001:1001::/:/bin/sh\n+::::::\n",
		"/etc/group":  "sudo:x:27:alice,bob\nalice:x:1000:\n",
		"/etc/shadow": "root:*:19000:0:99999:7:::\nalice:$y$j9T$aaaa:20000:0:99999:7::20500:\n",
	})
	got, err := h.users()
	testcheck.NoError(t, err)
	equal(t, got[1:3], []inventoryspec.User{
		{Name: "alice", UID: "1000", GID: "1000", FullName: "Alice", Home: "/home/alice", Shell: "/bin/sh", Groups: "sudo", Password: "set",
			PasswordChanged: time.Unix(20000*86400, 0), Expires: time.Unix(20500*86400, 0)},
		{Name: "open", UID: "1001", GID: "1001", Home: "/", Shell: "/bin/sh", Password: "none"},
	})
	if got[0].Password != "locked" {
		t.Errorf("root's password is %q", got[0].Password)
	}
}

func TestMounts(t *testing.T) {
	h := tree(t, map[string]string{
		"/proc/filesystems": "nodev\tproc\nnodev\ttmpfs\nnodev\tnfs4\n\text4\nnodev\toverlay\n",
		"/proc/self/mountinfo": "1 0 8:1 / / rw,relatime shared:1 - ext4 /dev/sda1 rw\n2 1 0:5 / /proc rw - proc proc rw\n" +
			"3 1 8:1 /var/lib/app /srv/app rw - ext4 /dev/sda1 rw\n4 1 8:2 / /my\\040disk ro - ext4 /dev/sda2 rw\n5 1 0:44 / /home rw - nfs4 nas:/home rw\n",
	})
	got, err := h.mounts()
	testcheck.NoError(t, err)
	if p := lines(got, func(m inventoryspec.Mount) string { return m.Path + " " + m.Device }); !slices.Equal(p, []string{"/ /dev/sda1", "/my disk /dev/sda2", "/home nas:/home"}) {
		t.Errorf("mounts are %q", p)
	}
	if got[2].Size != "" {
		t.Error("a remote file system was measured")
	}
}

// TestFiles checks which files typical patterns match, and which directories they search.
func TestFiles(t *testing.T) {
	h := tree(t, map[string]string{"/etc/app/a.conf": "x", "/etc/app/sub/deep/b.conf": "", "/etc/app/sub/c.txt": "", "/srv/www/index.html": ""})
	folder := t.TempDir()
	for _, c := range []struct{ patterns, want string }{
		{"/etc/app/*.conf", "/etc/app/a.conf"},
		{"/etc/**/*.conf", "/etc/app/a.conf /etc/app/sub/deep/b.conf"},
		{"\ufeff# ours\r\n/etc/app/**\r\n\r\n/srv/www/index.html\r\n", "/etc/app/a.conf /etc/app/sub/c.txt /etc/app/sub/deep/b.conf /srv/www/index.html"},
		{"/etc/app/", "/etc/app/a.conf"},
		{"/none/*", ""},
		{"etc/*", "line 1: \"etc/*\" does not begin with /"},
		{"/etc/[a", "line 1: \"/etc/[a\" has an unclosed ["},
	} {
		testcheck.NoError(t, os.WriteFile(filepath.Join(folder, patternFile), []byte(c.patterns), 0o600))
		list, err := h.files(t.Context(), folder)
		got := strings.Join(lines(list, func(f inventoryspec.File) string { return f.Path }), " ")
		if err != nil {
			got = strings.TrimPrefix(err.Error(), filepath.Join(folder, patternFile)+": ")
		}
		if got != c.want {
			t.Errorf("%q: %q, want %q", c.patterns, got, c.want)
		}
	}
}

func TestCustom(t *testing.T) {
	folder := t.TempDir()
	for name, text := range map[string]string{
		"a.json": `{"SchemaVersion": "1.0", "TypeName": "Custom:Rack", "Content": {"Room": "B12", "Unit": 7, "Spare": null}}`,
		"b.json": "\xff\xfe" + string(utf16le(`{"TypeName": "Custom:Asset", "Content": [{"Tag": "1"}, {"Owner": "ops"}]}`)),
		"c.json": "{\"TypeName\": \"Custom:Bad\",\n \"Content\": {\"Room\" \"B\"}}",
		"d.json": `{"TypeName": "AWS:Application", "Content": {"Name": "forged"}}`,
		"e.json": `{"TypeName": "Custom:rack", "Content": {"Room": "twice"}}`,
		"f.json": `{"TypeName": "Custom:Case", "Content": {"Ab": "1", "B": "2", "ab": "3"}}`,
		"notes":  "no JSON",
	} {
		testcheck.NoError(t, os.WriteFile(filepath.Join(folder, name), []byte(text), 0o600))
	}
	var got []string
	for _, f := range (host{"/"}).readCustomTypes(folder) {
		line := f.typ
		for _, row := range f.content.Rows {
			line += " " + strings.Join(row, ",")
		}
		if f.err != nil {
			line += " " + strings.TrimPrefix(f.err.Error(), folder+string(filepath.Separator))
		}
		got = append(got, line)
	}
	equal(t, got, []string{
		"Custom:Rack B12,,7", "Custom:Asset ,1 ops,",
		`Custom:c c.json: line 2: JSON: invalid character '"' after object key`,
		`Custom:d d.json: TypeName is "AWS:Application": write "Custom:" and a name of letters, digits, _, . and -`,
		"Custom:e e.json: another file already defines type Custom:rack", "Custom:f f.json: line 1: the attributes Ab and ab differ only in case",
	})
}

func utf16le(s string) []byte {
	var b []byte
	for _, r := range s {
		b = append(b, byte(r), 0)
	}
	return b
}

// A report is valid only for the host that signed it.
func TestReport(t *testing.T) {
	key, other := identity.KeyFromSeed([32]byte{1}), identity.KeyFromSeed([32]byte{2})
	r := Report{Fleet: fleet.IDOf(key.Public()), Node: fleet.NodeIDOf(key.Public()), Made: 7, Parts: []inventoryspec.Part{
		{Type: "AWS:Application", Digest: fleet.Sum([]byte("x")), Size: 1, Captured: 7}, {Type: "AWS:Service", Problem: "not supported on this host"},
	}}
	s, err := ParseReport(r.Sign(key))
	testcheck.NoError(t, err)
	if !reflect.DeepEqual(s.Report, r) || s.Verify(r.Fleet, key.Public()) != nil {
		t.Errorf("read %+v, %v", s.Report, s.Verify(r.Fleet, key.Public()))
	}
	for name, b := range map[string][]byte{"signed by another": r.Sign(other), "cut": r.Sign(key)[:90]} {
		if s, err := ParseReport(b); err == nil && s.Verify(r.Fleet, key.Public()) == nil {
			t.Errorf("invalid report accepted: %s", name)
		}
	}
	if s.Verify(fleet.IDOf(other.Public()), key.Public()) == nil || s.Verify(r.Fleet, other.Public()) == nil {
		t.Error("a report verified for another fleet or host")
	}
	r.Parts[0], r.Parts[1] = r.Parts[1], r.Parts[0]
	if _, err := ParseReport(r.Sign(key)); err == nil {
		t.Error("a report with unsorted parts was accepted")
	}
}

func TestContent(t *testing.T) {
	c := inventoryspec.Rows([]inventoryspec.Kernel{{Release: "6.1", Running: "1"}})
	packed, err := c.Pack()
	testcheck.NoError(t, err)
	again, err := c.Pack()
	if err != nil || !bytes.Equal(packed, again) {
		t.Error("equal contents packed to different bytes", err)
	}
	if got, err := inventoryspec.Unpack(packed); err != nil || !reflect.DeepEqual(got, c) {
		t.Errorf("unpacked %+v, %v", got, err)
	}
	for name, bad := range map[string]inventoryspec.Content{
		"too many rows": {Attributes: []string{"A"}, Rows: make([][]string, inventoryspec.MaxRows+1)}, "a long value": {Attributes: []string{"A"}, Rows: [][]string{{strings.Repeat("x", inventoryspec.MaxText+1)}}},
		"a short row": {Attributes: []string{"A", "B"}, Rows: [][]string{{"x"}}},
	} {
		if _, err := bad.Pack(); err == nil {
			t.Errorf("%s was accepted", name)
		}
	}
}

// A failing collector does not affect the others, and keeps its previous result.
func TestBrokenCollector(t *testing.T) {
	h := &fakeHost{key: identity.KeyFromSeed([32]byte{1})}
	i := New(h, t.TempDir())
	fails := false
	i.own = []*collector{
		{typ: "A", collect: func(context.Context) (inventoryspec.Content, error) {
			if fails {
				panic("a file of a form that nobody has seen")
			}
			return inventoryspec.Rows([]inventoryspec.Kernel{{Release: "6.1"}}), nil
		}},
		{typ: "B", collect: func(context.Context) (inventoryspec.Content, error) {
			return inventoryspec.Content{}, inventoryspec.ErrUnsupported
		}},
	}
	for _, fails = range []bool{false, true} {
		i.Refresh()
		i.collect(t.Context())
		s, err := ParseReport(i.signed)
		testcheck.NoError(t, err)
		if len(s.Parts) != 2 || s.Parts[0].Digest.IsZero() || (s.Parts[0].Problem != "") != fails || !s.Parts[1].Unsupported() || !s.Parts[1].Digest.IsZero() {
			t.Errorf("broken %t: %+v", fails, s.Parts)
		}
	}
	if i.collect(t.Context()); h.beats != 2 {
		t.Errorf("%d heartbeats for two changes", h.beats)
	}
}

func FuzzUnpack(f *testing.F) {
	packed, err := inventoryspec.Rows([]inventoryspec.Kernel{{Release: "6.1"}}).Pack()
	testcheck.NoError(f, err)
	f.Add(packed)
	f.Fuzz(func(t *testing.T, b []byte) {
		if c, err := inventoryspec.Unpack(b); err == nil {
			if _, err := c.Pack(); err != nil {
				t.Error("cannot pack the unpacked content:", err)
			}
		}
	})
}

func FuzzReport(f *testing.F) {
	key := identity.KeyFromSeed([32]byte{1})
	f.Add(Report{Fleet: fleet.IDOf(key.Public()), Node: fleet.NodeIDOf(key.Public())}.Sign(key))
	f.Fuzz(func(_ *testing.T, b []byte) { _, _ = ParseReport(b) })
}

// No input crashes a parser, and every result can be packed.
func FuzzParsers(f *testing.F) {
	f.Add([]byte(debianStatus))
	f.Add([]byte("P:busybox\nV:1.36.1-r29\n\n"))
	f.Add([]byte("*/5 * * * * root echo --password x"))
	f.Add([]byte(`{"TypeName": "Custom:Rack", "Content": {"Room": "B12"}}`))
	f.Fuzz(func(t *testing.T, b []byte) {
		packs := func(c inventoryspec.Content) {
			if _, err := c.Pack(); err != nil && fleet.KindOf(err) != fleet.TooLarge {
				t.Error(err)
			}
		}
		for _, parse := range []func() ([]inventoryspec.Application, error){
			func() ([]inventoryspec.Application, error) { return parseDpkg(bytes.NewReader(b)) }, func() ([]inventoryspec.Application, error) { return parseApk(bytes.NewReader(b)) },
			func() ([]inventoryspec.Application, error) { return parseRpm(b), nil },
		} {
			if list, err := parse(); err == nil {
				packs(inventoryspec.Rows(list))
			}
		}
		line := string(b)
		timer, _ := parseCron(line, "")
		packs(inventoryspec.Rows([]inventoryspec.Timer{timer, parseTimer("a.timer", strings.Split(line, "\n"))}))
		packs(inventoryspec.Rows(parseCertificates(b)))
		if p, err := parsePattern(line); err == nil {
			p.match("/etc/passwd")
		}
		if _, c, err := inventoryspec.ParseCustom(b); err == nil {
			packs(c)
		}
	})
}

// Type, table and column names are unique and documented.
func TestTypes(t *testing.T) {
	seen := map[string]bool{}
	for _, typ := range inventoryspec.Types {
		for _, name := range []string{typ.Name, typ.Table} {
			if seen[strings.ToLower(name)] || name == "" {
				t.Errorf("%q is duplicated or empty", name)
			}
			seen[strings.ToLower(name)] = true
		}
		columns := map[string]bool{}
		for _, a := range typ.Attributes {
			if columns[strings.ToLower(a.Name)] || a.Help == "" {
				t.Errorf("%s.%s is duplicated or has no help", typ.Table, a.Name)
			}
			columns[strings.ToLower(a.Name)] = true
		}
		if got, ok := inventoryspec.TypeNamed(strings.ToUpper(typ.Table)); !ok || got.Name != typ.Name {
			t.Errorf("%s is not found", typ.Table)
		}
	}
}
