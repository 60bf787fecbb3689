//go:build unix

package service

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/system/config"
)

// host is a temporary root file system with a fake systemd.
type host struct {
	*systemd
	root    string
	calls   []string
	answers map[string]string // canned output, by command line suffix
	fails   map[string]string
}

func newHost(t *testing.T) *host {
	t.Helper()
	h := &host{root: t.TempDir(), answers: map[string]string{}, fails: map[string]string{}}
	h.write(t, "/run/systemd/system/x", "", 0o644)
	h.write(t, systemctl, "", 0o755)
	s, err := openSystemd(h.root, h.run)
	if err != nil {
		t.Fatal(err)
	}
	h.systemd = s
	return h
}

func (h *host) run(_ context.Context, args ...string) ([]byte, error) {
	line := strings.ReplaceAll(strings.Join(args, " "), h.root, "")
	h.calls = append(h.calls, line)
	for end, said := range h.fails {
		if strings.Contains(line, end) {
			return nil, errors.New(said)
		}
	}
	for end, said := range h.answers {
		if strings.Contains(line, end) {
			return []byte(said), nil
		}
	}
	return nil, nil
}

func (h *host) write(t *testing.T, path, content string, mode os.FileMode) {
	t.Helper()
	p := filepath.Join(h.root, path)
	testcheck.NoError(t, os.MkdirAll(filepath.Dir(p), 0o755))
	testcheck.NoError(t, os.WriteFile(p, []byte(content), mode))
}

func (h *host) read(t *testing.T, path string) string {
	t.Helper()
	b, err := os.ReadFile(filepath.Join(h.root, path))
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

// spec returns a Spec for a binary outside the install path.
func (h *host) spec(t *testing.T, version, content string) Spec {
	t.Helper()
	path := filepath.Join(t.TempDir(), "fleet")
	testcheck.NoError(t, os.WriteFile(path, []byte(content), 0o755))
	return Spec{Binary: path, Version: version, Config: config.DefaultFile, DataDir: config.DefaultDataDir}
}

func TestInstall(t *testing.T) {
	h := newHost(t)
	spec := h.spec(t, "1.2.3", "program")
	old := time.Now().Add(-time.Hour).Truncate(time.Second)
	testcheck.NoError(t, os.Chtimes(spec.Binary, old, old))
	testcheck.NoError(t, h.Install(t.Context(), spec))
	if got := h.read(t, ProgramPath); got != "program" {
		t.Errorf("program: %q", got)
	}
	info, err := os.Stat(h.path(ProgramPath))
	testcheck.NoError(t, err)
	if info.Mode().Perm() != 0o755 || !info.ModTime().Equal(old) {
		t.Errorf("program: mode %v, age %v, want 0755 and that of the original", info.Mode(), info.ModTime())
	}
	text := h.read(t, ownUnit)
	for _, want := range []string{
		"Type=notify\n", "Restart=always\n", "StartLimitIntervalSec=0\n", "Delegate=yes\n", "KillMode=mixed\n", "OOMScoreAdjust=-500\n",
		"LimitNOFILE=65536\n", "WatchdogSec=", "ExecStart=/usr/bin/fleet agent\n", "[X-Fleet]\nConfig=/etc/fleet/fleet.yaml\nCopied=true\n",
	} {
		if !strings.Contains(text, want) {
			t.Errorf("the service file has no %q:\n%s", want, text)
		}
	}
	want := []string{"/usr/bin/systemctl --no-ask-password daemon-reload", "/usr/bin/systemctl --no-ask-password enable fleet.service"}
	if !slices.Equal(h.calls, want) {
		t.Errorf("calls %q, want %q", h.calls, want)
	}
	st, err := h.Status(t.Context())
	testcheck.NoError(t, err)
	if !st.Installed || !st.Copied || st.File != ownUnit || st.Config != config.DefaultFile || st.Packaged || st.Foreign {
		t.Errorf("status %+v", st)
	}

	// Reinstall from the install path with another configuration. The binary still counts as copied.
	spec.Binary, spec.Config = h.path(ProgramPath), "/srv/a b/$x%.yaml"
	testcheck.NoError(t, h.Install(t.Context(), spec))
	if text := h.read(t, ownUnit); !strings.Contains(text, `ExecStart=/usr/bin/fleet agent --config "/srv/a b/$$x%%.yaml"`+"\n") {
		t.Errorf("with a configuration of its own:\n%s", text)
	}
	st, err = h.Status(t.Context())
	testcheck.NoError(t, err)
	if !st.Copied || st.Config != "/srv/a b/$x%.yaml" {
		t.Errorf("status %+v", st)
	}
	h.write(t, ProgramPath+PreviousSuffix, "program", 0o755) // left by an upgrade
	removes, err := h.Removes(t.Context())
	testcheck.NoError(t, err)
	if want := []string{ownUnit, ProgramPath, ProgramPath + PreviousSuffix}; !slices.Equal(removes, want) {
		t.Errorf("removes %q, want %q", removes, want)
	}
	h.calls = nil
	testcheck.NoError(t, h.Disable(t.Context()))
	if len(h.calls) != 1 || !strings.HasSuffix(h.calls[0], "disable --now fleet.service") || !h.exists(ownUnit) {
		t.Errorf("disabled by %q", h.calls)
	}
	h.calls = nil
	testcheck.NoError(t, h.Uninstall(t.Context()))
	for _, p := range removes {
		if h.exists(p) {
			t.Errorf("%s is still there", p)
		}
	}
	if !slices.ContainsFunc(h.calls, func(c string) bool { return strings.HasSuffix(c, "disable --now fleet.service") }) {
		t.Errorf("calls %q: it was not stopped", h.calls)
	}
	testcheck.NoError(t, h.Uninstall(t.Context())) // uninstalling twice is not an error
}

func TestUninstallDuringUpgrade(t *testing.T) {
	h := newHost(t)
	testcheck.NoError(t, h.Install(t.Context(), h.spec(t, "1.2.3", "program")))
	testcheck.NoError(t, h.Guard(t.Context(), []string{ProgramPath + PreviousSuffix}))

	testcheck.NoError(t, h.Uninstall(t.Context()))
	if h.exists(guardUnit) {
		t.Error("the guard's service file is still there")
	}
	guardStopped := slices.Index(h.calls, systemctl+" --no-ask-password stop "+guardName)
	agentStopped := slices.Index(h.calls, systemctl+" --no-ask-password disable --now "+unitName)
	if guardStopped < 0 || guardStopped > agentStopped {
		t.Errorf("the guard was not stopped before the agent: %q", h.calls)
	}
}

func TestUninstallAfterUpgrade(t *testing.T) {
	h := newHost(t)
	testcheck.NoError(t, h.Install(t.Context(), h.spec(t, "1.2.3", "program")))
	const ours, other = "/usr/local/bin/fleet", "/usr/local/sbin/fleet"
	for link, to := range map[string]string{ours: ProgramPath, other: "/opt/fleet"} {
		testcheck.NoError(t, os.MkdirAll(filepath.Dir(h.path(link)), 0o755))
		testcheck.NoError(t, os.Symlink(to, h.path(link)))
	}
	testcheck.NoError(t, h.Uninstall(t.Context()))
	if info, err := os.Lstat(h.path(ours)); err != nil || info.Mode() != 0o755 || h.read(t, ours) != "program" {
		t.Errorf("%s is not a copy of the binary: %v, %v", ours, info, err)
	}
	if to, err := os.Readlink(h.path(other)); to != "/opt/fleet" {
		t.Errorf("an unrelated link was changed: %q, %v", to, err)
	}
}

func TestPackageIsLeftAlone(t *testing.T) {
	h := newHost(t)
	h.write(t, packageUnits[0], "of a package", 0o644)
	h.write(t, ProgramPath, "program", 0o755)
	spec := h.spec(t, "1.2.3", "")
	spec.Binary = h.path(ProgramPath)
	testcheck.NoError(t, h.Install(t.Context(), spec))
	if h.exists(ownUnit) {
		t.Error("a service file was written beside the package's")
	}
	removes, err := h.Removes(t.Context())
	if err != nil || len(removes) != 0 {
		t.Errorf("removes %q, %v: what a package brought goes with the package", removes, err)
	}
	testcheck.NoError(t, h.Uninstall(t.Context()))
	if !h.exists(ProgramPath) || !h.exists(packageUnits[0]) {
		t.Error("the package's files were removed")
	}
}

func TestInstallOverExistingBinary(t *testing.T) {
	tests := []struct {
		name           string
		mine, there    string // running and installed versions
		newer          bool   // the installed file has a later modification time
		force, refused bool
	}{
		{"older release", "1.3.0", "1.2.9", true, false, false},
		{"newer release", "1.2.9", "1.10.0", false, false, true},
		{"newer release, forced", "1.2.9", "1.10.0", false, true, false},
		{"release after its candidate", "1.2.0-rc.1", "1.2.0", false, false, true},
		{"same release, other bytes", "1.2.3", "v1.2.3", true, false, false},
		{"builds without a number, older file", "a1b2c3", "d4e5f6", false, false, false},
		{"builds without a number, newer file", "a1b2c3", "d4e5f6", true, false, true},
		{"one that says nothing, newer file", "1.2.3", "", true, false, true},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			h := newHost(t)
			spec := h.spec(t, tt.mine, "mine")
			spec.Force = tt.force
			h.write(t, ProgramPath, "theirs", 0o755)
			age := time.Hour
			if tt.newer {
				age = -age
			}
			then := time.Now().Add(-2 * age)
			testcheck.NoError(t, os.Chtimes(h.path(ProgramPath), then, then))
			h.answers[ProgramPath+" version -o json"] = fmt.Sprintf(`{"Version": %q}`, tt.there)
			if tt.there == "" {
				h.fails[ProgramPath+" version"] = "exec format error"
			}
			err := h.Install(t.Context(), spec)
			if refused := err != nil; refused != tt.refused {
				t.Fatalf("refused: %t (%v), want %t", refused, err, tt.refused)
			}
			want := "mine"
			if tt.refused {
				want = "theirs"
				if fleet.KindOf(err) != fleet.Conflict || !strings.Contains(fleet.HintOf(err), "--force") {
					t.Errorf("got %v, hint %q", err, fleet.HintOf(err))
				}
				if h.exists(ownUnit) {
					t.Error("it was refused after something was written")
				}
			}
			if got := h.read(t, ProgramPath); got != want {
				t.Errorf("the program is %q, want %q", got, want)
			}
		})
	}
}

func TestForeignServiceFile(t *testing.T) {
	h := newHost(t)
	h.write(t, ownUnit, "[Service]\nExecStart=/opt/x\n", 0o644)
	spec := h.spec(t, "1.2.3", "program")
	err := h.Check(t.Context(), spec)
	if fleet.KindOf(err) != fleet.Conflict || !strings.Contains(err.Error(), ownUnit) {
		t.Errorf("got %v", err)
	}
	if err := h.Uninstall(t.Context()); fleet.KindOf(err) != fleet.Conflict {
		t.Errorf("uninstall: %v", err)
	}
	spec.Force = true
	testcheck.NoError(t, h.Install(t.Context(), spec))
	if !strings.Contains(h.read(t, ownUnit), unitSection) {
		t.Error("forced, it was not replaced")
	}
}

func TestStatus(t *testing.T) {
	h := newHost(t)
	st, err := h.Status(t.Context())
	if err != nil || st.Installed || len(h.calls) > 0 {
		t.Errorf("nothing installed: %+v, %v, %q", st, err, h.calls)
	}
	testcheck.NoError(t, h.Install(t.Context(), h.spec(t, "1.2.3", "p")))
	h.answers["show fleet.service"] = "ActiveState=activating\nSubState=auto-restart\nResult=exit-code\nNRestarts=3\n"
	st, err = h.Status(t.Context())
	testcheck.NoError(t, err)
	if !st.Running || st.State != "activating (auto-restart)" || st.Restarts != 3 || st.Result != "exit-code" {
		t.Errorf("%+v", st)
	}
	h.answers["show fleet.service"] = "ActiveState=inactive\nSubState=dead\nResult=success\n"
	if st, err = h.Status(t.Context()); err != nil || st.Running || st.Restarts != 0 {
		t.Errorf("%+v, %v", st, err)
	}
	h.answers["journalctl --unit=fleet.service --lines=2"] = "a\nb\n"
	lines, err := h.Logs(t.Context(), 2)
	if err != nil || !slices.Equal(lines, []string{"a", "b"}) {
		t.Errorf("log %q, %v", lines, err)
	}
}

func TestContextsOfSELinux(t *testing.T) {
	h := newHost(t)
	h.write(t, restorecon, "", 0o755)
	h.write(t, selinuxMode, "1", 0o644)
	h.write(t, config.DefaultFile, "", 0o644)
	testcheck.NoError(t, h.Install(t.Context(), h.spec(t, "1.2.3", "p")))
	want := restorecon + " -R " + ProgramPath + " " + ownUnit + " /etc/fleet"
	if !slices.Contains(h.calls, want) {
		t.Errorf("calls %q, want %q", h.calls, want)
	}
}

func TestFailedPolicyModuleOnlyWarns(t *testing.T) {
	h := newHost(t)
	h.write(t, selinuxMode, "1", 0o644)
	h.fails[semodule+" -i"] = "no such type"
	spec, warning := h.spec(t, "1.2.3", "p"), ""
	spec.Warn = func(w fleet.Warning) { warning = w.Message }
	if testcheck.NoError(t, h.Install(t.Context(), spec)); !strings.Contains(warning, "no such type") {
		t.Errorf("the warning is %q", warning)
	}
}

func TestWithoutSystemd(t *testing.T) {
	for file, want := range map[string]string{
		"/run/openrc/x": "OpenRC", "/etc/inittab": "sysvinit", "/etc/hostname": "looks like a container",
	} {
		h := &host{root: t.TempDir()}
		h.write(t, file, "", 0o644)
		_, err := openSystemd(h.root, h.run)
		if fleet.KindOf(err) != fleet.Unavailable || !strings.Contains(err.Error(), want) || !strings.Contains(fleet.HintOf(err), "--foreground") {
			t.Errorf("%s: %v, hint %q", file, err, fleet.HintOf(err))
		}
	}
}

// The error includes the command's stderr.
func TestRunCommand(t *testing.T) {
	if _, err := os.Stat("/bin/sh"); err != nil {
		t.Skip("no shell")
	}
	out, err := runCommand(t.Context(), "/bin/sh", "-c", "echo out; echo $HOME $LANG")
	if err != nil || string(out) != "out\nC.UTF-8\n" {
		t.Errorf("%q, %v", out, err)
	}
	_, err = runCommand(t.Context(), "/bin/sh", "-c", "echo why >&2; exit 3")
	if err == nil || !strings.HasSuffix(err.Error(), ": why") {
		t.Errorf("got %v", err)
	}
}

func TestNotify(t *testing.T) {
	path := filepath.Join(t.TempDir(), "n")
	l, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: path, Net: "unixgram"})
	testcheck.NoError(t, err)
	defer l.Close()
	env := map[string]string{"NOTIFY_SOCKET": path, "WATCHDOG_USEC": "30000000", "WATCHDOG_PID": fmt.Sprint(os.Getpid())}
	n := NewNotifier(func(k string) string { return env[k] })
	if n.Interval() != 10*time.Second {
		t.Errorf("interval %s", n.Interval())
	}
	for _, tt := range []struct {
		tell func() error
		want string
	}{
		{func() error { return n.Ready("well") }, "READY=1\nSTATUS=well"},
		{func() (err error) { n.Starting(func(e error) { err = e })(); return err }, "EXTEND_TIMEOUT_USEC=180000000"},
		{n.Alive, "WATCHDOG=1"},
		{func() error { return n.State("busy") }, "STATUS=busy"},
		{n.Stopping, "STOPPING=1\nSTATUS=stopping"},
	} {
		testcheck.NoError(t, tt.tell())
		buf := make([]byte, 100)
		testcheck.NoError(t, l.SetReadDeadline(time.Now().Add(10*time.Second)))
		k, _, err := l.ReadFromUnix(buf)
		if err != nil || string(buf[:k]) != tt.want {
			t.Errorf("got %q, %v, want %q", buf[:k], err, tt.want)
		}
	}
	env["WATCHDOG_PID"] = "1"
	if n := NewNotifier(func(k string) string { return env[k] }); n.Interval() != 0 {
		t.Error("the watchdog of another process is taken for ours")
	}
	alone := NewNotifier(func(string) string { return "" })
	if err := alone.Ready("x"); err != nil || alone.Interval() != 0 {
		t.Errorf("without a manager: %v", err)
	}
}

func TestNewerVersion(t *testing.T) {
	for _, tt := range []struct {
		older, newer string
	}{
		{newer: "0.4.0", older: "4abf8fca"}, {newer: "4abf8fc", older: "143d6b2d"}, {newer: "0.2.0", older: "98d06d4"},
		{"1.2.0", "1.2.1"}, {"1.2.0-rc.1", "1.2.0"}, {"v1.2.0", "v1.2.0-5-g1a2b3c4"}, {"1.2.0-5-g1a2b3c4", "1.2.0-12-gffff000-dirty"},
		{"1.2.0-12-gffff000", "1.2.1-rc.1"}, {"1.2.1-rc.1", "1.2.1-rc.1-3-gabc1234"}, {"1.2.1-rc.1-3-gabc1234", "1.2.1"},
	} {
		if is, known := NewerVersion(tt.newer, tt.older); !is || !known {
			t.Errorf("%s is not newer than %s (known: %v)", tt.newer, tt.older, known)
		}
		if is, _ := NewerVersion(tt.older, tt.newer); is {
			t.Errorf("%s is newer than %s", tt.older, tt.newer)
		}
	}
	if _, known := NewerVersion("1.2.0", "5a4ddf7"); known {
		t.Error("a build without a release number is compared")
	}
}

func TestGuardService(t *testing.T) {
	h := newHost(t)
	testcheck.NoError(t, h.Guard(t.Context(), []string{"/usr/bin/fleet.previous", "__upgrade-guard", "/srv/a b/$x"}))
	text := h.read(t, guardUnit)
	if !strings.Contains(text, `ExecStart=/usr/bin/fleet.previous __upgrade-guard "/srv/a b/$$x"`+"\n") || !strings.Contains(text, "WantedBy=multi-user.target") {
		t.Errorf("the guard's service file:\n%s", text)
	}
	var verbs []string
	for _, c := range h.calls {
		verbs = append(verbs, strings.TrimPrefix(c, systemctl+" --no-ask-password "))
	}
	if want := []string{"daemon-reload", "enable fleet-upgrade.service", "restart fleet-upgrade.service"}; !slices.Equal(verbs, want) {
		t.Errorf("calls %q, want %q", verbs, want)
	}
	testcheck.NoError(t, h.Unguard(t.Context()))
	if h.exists(guardUnit) {
		t.Error("the guard's service file is still there")
	}
	h.calls = nil
	testcheck.NoError(t, h.Unguard(t.Context()))
	if len(h.calls) != 0 {
		t.Errorf("without a guard: %q", h.calls)
	}
	h.fails["restart fleet-upgrade.service"] = "it does not start"
	if err := h.Guard(t.Context(), []string{"/usr/bin/fleet.previous"}); err == nil || h.exists(guardUnit) {
		t.Errorf("a guard that does not start: %v, and its file is there: %t", err, h.exists(guardUnit))
	}
	h.answers["--property=MainPID"] = "MainPID=42\n"
	if err := h.CheckMainPID(t.Context(), 42); err != nil {
		t.Errorf("its own process: %v", err)
	}
	if err := h.CheckMainPID(t.Context(), 43); fleet.KindOf(err) != fleet.Unavailable || !strings.Contains(fleet.HintOf(err), "--foreground") {
		t.Errorf("another's: %v", err)
	}
}

// An upgrade replaces only the binary, so the agent adds a drop-in to a service file that lacks the
// setting. It leaves an administrator's own file alone.
func TestPreserveRuntimeDirectory(t *testing.T) {
	current, err := renderUnit(Spec{Config: config.DefaultFile}, config.DefaultFile, true)
	testcheck.NoError(t, err)
	earlier := strings.Replace(current, preserveSetting, "", 1)
	withoutMetadata, _, _ := strings.Cut(earlier, unitSection)

	tests := []struct {
		name, path, text string
		mainPID          int
		wantDropIn       bool
	}{
		{"this release", ownUnit, current, os.Getpid(), false},
		{"an earlier release", ownUnit, earlier, os.Getpid(), true},
		{"an earlier package", packageUnits[0], withoutMetadata, os.Getpid(), true},
		{"an administrator's file", ownUnit, withoutMetadata, os.Getpid(), false},
		{"an agent beside the service", ownUnit, earlier, 1, false},
	}
	for _, tt := range tests {
		h := newHost(t)
		h.write(t, tt.path, tt.text, 0o644)
		h.answers["MainPID"] = fmt.Sprint("MainPID=", tt.mainPID)

		testcheck.NoError(t, PreserveRuntimeDirectory(t.Context(), h.systemd))

		reloaded := strings.Contains(strings.Join(h.calls, " "), "daemon-reload")
		if written := h.exists(preserveDropIn); written != tt.wantDropIn || reloaded != tt.wantDropIn {
			t.Errorf("%s: drop-in written %t, systemd reloaded %t; want %t", tt.name, written, reloaded, tt.wantDropIn)
		}
	}
}
