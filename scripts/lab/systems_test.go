//go:build lab && linux

package lab_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/node/spec/patchspec"
	"fleet/scripts/lab"
)

// system is a test bed, which desk manages. desk is the only voter, and runs the machine's system.
type system struct {
	t    *testing.T
	lab  *lab.Lab
	desk *lab.Host
	host *lab.Host // nil for the virtual machine
	name string

	hello    string // a package that is not installed
	updates  string // prints the name and version of each pending security update
	baseline string // replaces the default one if set
}

const aptUpdates = `apt-get -s dist-upgrade | sed -n 's/^Inst \([^ ]*\) \[[^]]*\] (\([^ ]*\) .*Debian-Security.*/\1 \2/p'`

// newSystem starts a lab host with the files of a bed, or none for the virtual machine.
func newSystem(t *testing.T, name, bed string) *system {
	return newSystemWith(t, name, bed, lab.Options{Disk: 1 << 30})
}

// newSystemWith is newSystem with options for the hosts' disks.
func newSystemWith(t *testing.T, name, bed string, opts lab.Options) *system {
	opts.Hosts, opts.Names, opts.Systemd, opts.Binary = 1, []string{"desk"}, true, buildVersion(t, "1.0.0")
	if bed != "" {
		opts.Hosts, opts.Names, opts.Roots = 2, []string{"desk", name}, map[string]string{name: lab.Bed(t, bed)}
	}
	l := lab.New(t, opts)
	s := &system{t: t, lab: l, desk: l.Hosts()[0], name: name, hello: "hello", updates: aptUpdates}
	if bed != "" {
		s.host = l.Host(name)
		s.desk.Sh(`mkdir -p .ssh && ssh-keygen -q -t ecdsa -N '' -f .ssh/id_ecdsa`).OK()
		s.desk.WriteFile("/root/.ssh/config", "StrictHostKeyChecking no\nBatchMode yes\nLogLevel error\n")
		s.host.WriteFile("/root/.ssh/authorized_keys", s.desk.ReadFile("/root/.ssh/id_ecdsa.pub"))
		s.sh("systemctl unmask systemd-logind && systemctl start dbus systemd-logind ssh").OK()
	}
	return s
}

// slow is the limit for one command, which an emulator or a bad link can need.
var slow = lab.Input{Limit: 40 * time.Minute}

// sh runs a line of shell on the bed as root, without fleet.
func (s *system) sh(line string) lab.Result {
	s.t.Helper()
	if s.host == nil {
		return s.desk.RunIn(slow, "ssh", s.name, line)
	}
	return s.host.RunIn(slow, "sh", "-c", line)
}

func (s *system) fleet(args ...string) lab.Result {
	s.t.Helper()
	return s.desk.RunIn(slow, append([]string{"fleet"}, args...)...)
}

// step runs a part of the scenario.
func (s *system) step(name string, do func()) bool {
	outer := s.t
	defer func() { s.t = outer }()
	return outer.Run(name, func(t *testing.T) {
		s.t = t
		s.lab.In(t)
		do()
	})
}

// scenario is what every bed must pass.
func (s *system) scenario() {
	if s.step("join", s.join) {
		s.manage()
		s.step("upgrade", s.upgrade)
	}
}

func (s *system) manage() {
	s.step("command", s.command)
	s.step("session", s.session)
	s.step("desired state", s.desiredState)
	s.step("patch", s.patch)
}

func (s *system) join() {
	s.desk.Fleet("init", "--name", "acme", "--root-key", lab.RootKey).OK()
	s.desk.Fleet("activation", "create", "--token-file", lab.Token).OK()
	s.desk.RunIn(slow, "sh", "-c", fmt.Sprintf("ssh %s 'umask 077; cat >token' <%s", s.name, lab.Token)).OK()
	s.sh("fleet join --token-file token").OK()
	s.awaitOnline()
	s.addOrdinaryUser()
}

func (s *system) awaitOnline() {
	s.lab.Wait("the host to be online", 5*time.Minute, func() bool { return strings.Contains(s.fleet("node", "ls", s.name).Stdout, "Online") })
}

// addOrdinaryUser creates the account kim, which accepts the same ssh key as root.
func (s *system) addOrdinaryUser() {
	s.sh(`useradd -m -s /bin/bash -p '*' kim && cp -r /root/.ssh /home/kim && chown -R kim: /home/kim/.ssh &&
{ ! command -v restorecon || restorecon -RF /home/kim; }`).OK()
}

func (s *system) command() {
	s.fleet("run", s.name, "--", "echo $(id -un) on $(hostname)").OK().Has("root on " + s.name)
	s.fleet("run", s.name, "--user", "kim", "--", "id -un; exit 7").Want(2).Has("kim").Has(`\b7\b`)
}

// sameAsSSH runs a line as user through sshd and through fleet, and returns the common output.
func (s *system) sameAsSSH(user, line string, flags ...string) lab.Result {
	s.t.Helper()
	want := s.desk.RunIn(slow, slices.Concat([]string{"ssh"}, flags, []string{user + "@" + s.name, line})...).OK()
	got := s.fleet(slices.Concat([]string{"exec"}, flags[:len(flags)/2], []string{user + "@" + s.name, "--", "sh", "-c", line})...).OK()
	if got.Stdout != want.Stdout || strings.Contains(got.Stderr, "fleet:") { // the host's warnings
		s.t.Errorf("%s: %s\nfleet:\n%s%s\nsshd:\n%s", user, line, got.Stdout, got.Stderr, want.Stdout)
	}
	return got
}

func (s *system) session() {
	s.sameAsSSH("kim", "id; umask; pwd; echo $XDG_RUNTIME_DIR").Has(`uid=\d+\(kim\)`)
	s.sameAsSSH("kim", "stat -L -c '%U %a' $(tty)", "-t", "-t").Has("^kim 6")

	// Both servers reject these logins, and neither waits.
	for _, c := range []struct{ change, undo, want string }{
		{"chage -d 0 kim", "chage -d $(date +%F) kim", "change your password"},
		{"echo session required pam_deny.so >>/etc/pam.d/sshd", "sed -i /pam_deny/d /etc/pam.d/sshd", `pam_deny|\(PAM service sshd\)`},
	} {
		s.sh(c.change).OK()
		if r := s.desk.RunIn(slow, "ssh", "kim@"+s.name, "echo admitted"); r.Code == 0 || r.Stdout == "admitted\n" {
			s.t.Errorf("sshd admits kim after %q", c.change)
		}
		s.fleet("exec", "kim@"+s.name, "--", "true").Want(255).Has(c.want)
		s.fleet("run", s.name, "--", c.undo).OK() // sshd may reject root too
	}
}

func (s *system) desiredState() {
	s.desk.WriteFile("/root/app.yaml", `schemaVersion: "2.2"
mainSteps:
  - {name: package, action: "fleet:package", inputs: {name: `+s.hello+`}}
  - {name: unit, action: "fleet:file", inputs: {path: /etc/systemd/system/app.service, content: "[Service]\nExecStart=/bin/sleep infinity\n[Install]\nWantedBy=multi-user.target\n"}}
  - {name: service, action: "fleet:service", inputs: {name: app, state: running, enabled: true}}
`)
	s.fleet("document", "put", "app.yaml").OK()
	s.fleet("state", "put", "app", "--node", s.name, "--document", "app").OK()
	s.sh("systemctl is-active app && { dpkg -s " + s.hello + " || rpm -q " + s.hello + "; }").OK()
	s.fleet("state", "run", "app").OK().Has("1 in sync, 0 corrected")
	s.sh("systemctl stop app").OK()
	s.fleet("state", "run", "app").OK().Has("0 in sync, 1 corrected")
	s.sh("systemctl is-active app").OK()
}

// patch compares the scan with the package manager's list, and installs until that list is empty.
func (s *system) patch() {
	if s.baseline != "" {
		s.desk.WriteFile("/root/baseline.yaml", s.baseline)
		s.fleet("baseline", "put", "baseline.yaml").OK()
	}
	p := &patches{t: s.t, lab: s.lab, desk: s.desk}
	var got []string
	for _, one := range p.do(0, "scan", s.name).Nodes[0].Report.Of(patchspec.Missing) {
		got = append(got, one.Name[:strings.LastIndexByte(one.Name, '.')]+" "+one.Offered)
	}
	want := strings.Split(strings.TrimSpace(s.sh(s.updates).OK().Stdout), "\n")
	if want[0] == "" {
		s.t.Skip("the bed has no pending security update, so patching is untested; build it again when there is one")
	}
	if slices.Sort(got); !slices.Equal(got, slices.Sorted(slices.Values(want))) {
		s.t.Errorf("missing patches:\n%s\nthe package manager lists:\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	s.t.Log(s.fleet("patch", "install", s.name, "--watch", "2s", "--timeout", "40m", "--yes").OK().Stdout)
	if left := s.sh(s.updates).OK().Stdout; left != "" {
		s.t.Errorf("still pending after %d updates:\n%s", len(want), left)
	}
	if status := p.do(0, "status", s.name); status.Hosts.Compliant != 1 {
		s.t.Errorf("after the installation: %+v", status.Hosts)
	}
}

// giveDesk copies a binary into root's home directory on the desk.
func (s *system) giveDesk(name, binary string) {
	b, err := os.ReadFile(binary)
	check(s.t, err)
	s.desk.WriteFile("/root/"+name, string(b))
	s.desk.Run("chmod", "755", name).OK()
}

func (s *system) upgrade() {
	s.giveDesk("fleet", buildVersion(s.t, "2.0.0"))
	s.fleet("upgrade", "--file", "fleet", "--canary", s.name, "--healthy-within", "10m", "--yes").OK()
	s.sh("/usr/bin/fleet version").OK().Has(`2\.0\.0`)
	s.sameAsSSH("kim", "id")
}

func TestSystemDebian13(t *testing.T) {
	t.Parallel()
	s := newSystem(t, "trixie", "trixie")
	s.sh("command -v python3").Want(127)
	s.scenario()
}

func TestSystemDnf5(t *testing.T) {
	t.Parallel()
	s := newSystem(t, "fedora", "sid")
	s.host.WriteFile("/root/rpms.sh", rpmsScript)
	s.sh(`set -e; set -- none; . ./rpms.sh
mkdir -p /etc/rpm /etc/dnf /var/lib/rpm /etc/yum.repos.d
printf '%s\n' '%_dbpath /var/lib/rpm' '%_pkgverify_level none' >/etc/rpm/macros
printf '[lab]\nname=lab\nbaseurl=file://%s\ngpgcheck=0\n' $repo >/etc/yum.repos.d/lab.repo
for name in critical secure mended; do rpm_ lab-$name 1.0; done
rpm_ fedora-release 43 'Provides: system-release(releasever) = 43' 'Provides: /bin/sh'
rpm -i --nodeps $repo/*.rpm
for name in critical secure mended hello; do rpm_ lab-$name 1.1; done
{
	echo '<?xml version="1.0" encoding="UTF-8"?><updates>'
	advisory LAB-2026:1 security Critical '2026-01-02 03:04:05' lab-critical 1.1 CVE-2026-1
	advisory LAB-2026:2 security Important '2026-01-02 03:04:05' lab-secure 1.1 CVE-2026-2
	advisory LAB-2026:3 bugfix None '2026-01-02 03:04:05' lab-mended 1.1 CVE-2026-3
	echo '</updates>'
} >updateinfo.xml
createrepo_c -q $repo
modifyrepo_c updateinfo.xml $repo/repodata`).OK()
	s.hello, s.updates = "lab-hello", `dnf5 -q repoquery --upgrades --security --qf '%{name} %{evr}\n'`
	s.baseline = "kind: baseline\nOperatingSystem: FEDORA\nDefaultBaseline: true\nApprovalRules: [{Classification: Security}]\n"
	s.scenario()
}

// The upgrade gets a better link, because TCP would need an hour for the binary on the worse one.
func TestSystemSlowLink(t *testing.T) {
	t.Parallel()
	s := newSystem(t, "remote", "trixie")
	s.host.Degrade(300*time.Millisecond, 2)
	began := time.Now()
	if s.desk.RunIn(slow, "ssh", s.name, "true").OK(); time.Since(began) < 2*time.Second {
		t.Fatalf("an SSH login took %s, so the link is not slow", time.Since(began))
	}
	if !s.step("join", s.join) {
		return
	}
	s.manage()
	s.host.Degrade(40*time.Millisecond, 0.1)
	s.step("upgrade", s.upgrade)
}

// TestSystemNewerApt runs the tests that compare fleet with apt on the beds, whose apt has solver 3.0.
func TestSystemNewerApt(t *testing.T) {
	t.Parallel()
	binary := filepath.Join(t.TempDir(), "patch.test")
	if out, err := exec.Command("go", "test", "-c", "-trimpath", "-vet=off", "-o", binary, "../../node/feature/patch").CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	l := lab.New(t, lab.Options{Hosts: 2, Binary: binary, Roots: map[string]string{"host1": lab.Bed(t, "trixie"), "host2": lab.Bed(t, "sid")}})
	for _, h := range l.Hosts() {
		h.RunIn(slow, "fleet", "-test.v", "-test.run", "^TestApt(Solvers|PhasedUpdates)$").OK().Has("--- PASS: TestAptSolvers ").Has("--- PASS: TestAptPhasedUpdates ")
	}
}
