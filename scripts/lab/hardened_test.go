//go:build lab && linux

package lab_test

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/scripts/lab"
)

// hardenedProfiles are those whose remediation bed.sh has applied.
var hardenedProfiles = []string{"anssi_bp28_high", "cis_level2_server"}

// hardenedSystem is a host that follows hardenedProfiles, with fapolicyd, a firewall that denies by
// default, and only the algorithms of the FIPS policy. Its sshd rejects root. The account ann has sudo.
type hardenedSystem struct{ *system }

// A host with sudo gets fleet from "fleet enroll".
func TestSystemHardenedSudo(t *testing.T) {
	t.Parallel()
	s := newHardenedSystem(t, "hardened")
	s.scenario(s.enroll)
}

// A host with sudo-rs and the Rust coreutils, as in Ubuntu 25.10, gets fleet from the join script. It
// then leaves, and is enrolled.
func TestSystemHardenedRust(t *testing.T) {
	t.Parallel()
	s := newHardenedSystem(t, "hardened_rust")
	s.sh("sudo --version 2>&1; head --version").OK().Has(`sudo-rs`).Has(`head 0\.`)
	s.scenario(s.joinByScript)
	s.step("enroll", func() { s.fleet("enroll", "ann@strict", "--open-firewall").OK() })
	s.step("snaps", s.snaps)
}

func newHardenedSystem(t *testing.T, bed string) *hardenedSystem {
	// The data directory must be ext4, which fapolicyd watches.
	s := &hardenedSystem{newSystemWith(t, "strict", bed, lab.Options{Disk: 3 << 30, Images: t.TempDir()})}
	s.sh(`set -e
		rm /usr/local/bin/fleet
		useradd -m -s /bin/bash -p '*' -G "$(stat -Lc %G /usr/bin/sudo)" ann && cp -r /root/.ssh /home/ann && chown -R ann: /home/ann/.ssh
		echo 'ann ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/ann && chmod 440 /etc/sudoers.d/ann
		ufw allow ssh && ufw --force enable
		cp /usr/bin/id /srv/untrusted && printf x >>/srv/untrusted && chmod 755 /srv/untrusted`).OK()
	s.lab.Wait("fapolicyd to enforce its rules", 2*time.Minute, func() bool {
		return strings.Contains(s.sh("setpriv --reuid nobody sh -c /srv/untrusted").Stderr, "not permitted")
	})
	s.desk.Fleet("init", "--name", "acme", "--root-key", lab.RootKey).OK()
	return s
}

// scenario is that of every bed, and what hardening can break. No rule may start to fail.
func (s *hardenedSystem) scenario(join func()) {
	before := s.scanByHand()
	if !s.step("join", join) {
		return
	}
	s.addOrdinaryUser()

	s.step("command", s.command)
	s.step("session", s.session)
	s.step("SFTP", s.sftp)
	s.step("ssh client", s.sshClient)
	s.step("untrusted script", s.untrustedScript)
	s.step("personal account", s.personalAccount)
	s.step("doctor", s.doctor)
	s.step("upgrade", func() { s.upgrade(); s.sftp() })
	s.step("no rule starts to fail", func() { s.compareScans(before) })

	// These change the host on purpose.
	s.step("desired state", s.desiredState)
	s.step("patch", s.patchInTwoSteps)
	s.step("unenroll", s.unenroll)
}

// The profile ANSSI lets sudo start no shell. The error must name the setting that lifts this.
func (s *hardenedSystem) enroll() {
	const exemption = "Defaults:USER !requiretty, !noexec"
	s.fleet("enroll", "ann@strict", "--open-firewall").Want(2).Has("must have a tty").Has(exemption)
	s.sh("echo 'Defaults:ann !requiretty' >/etc/sudoers.d/zz && sed -i '/^@includedir/d' /etc/sudoers && echo '@includedir /etc/sudoers.d' >>/etc/sudoers").OK()
	s.fleet("enroll", "ann@strict", "--open-firewall").Want(2).Has("/bin/sh: Permission denied").Has(exemption)

	s.sh("echo '" + strings.Replace(exemption, "USER", "ann", 1) + "' >/etc/sudoers.d/zz").OK()
	s.fleet("enroll", "ann@strict", "--open-firewall").OK()
	s.awaitOnline()
}

func (s *hardenedSystem) joinByScript() {
	script := s.fleet("activation", "create", "--script").OK().Stdout
	s.host.RunIn(lab.Input{Stdin: script, Limit: 2 * time.Minute}, "sh").OK()
	s.awaitOnline()
}

func (s *hardenedSystem) sftp() {
	s.desk.Sh("fleet ssh-config >.ssh/fleet.conf && grep -q Include .ssh/config || sed -i '1i Include fleet.conf' .ssh/config").OK()
	for _, user := range []string{"root", "kim"} {
		s.desk.Sh("echo 'put /etc/hostname from-desk' | sftp -b - " + user + "@strict.acme").OK()
		s.sh("cat ~" + user + "/from-desk && rm ~" + user + "/from-desk").OK().Has("^desk\n")
	}
	s.fleet("exec", "kim@strict", "--", "fleet", "version").OK()
}

// sshClient reaches the desk from the hardened host, whose ssh accepts no Ed25519 host key.
func (s *hardenedSystem) sshClient() {
	s.host.WriteFile("/root/credential", s.desk.ReadFile("/root/.config/fleet/acme"))
	s.sh(`chmod 600 credential && fleet ssh-config --credential credential >fleet.conf &&
		cat /etc/ssh/ssh_config.d/fips.conf >>fleet.conf && ssh -F fleet.conf desk.acme hostname`).OK().Has("^desk\n")
}

// fapolicyd lets an ordinary user run no Python file that it does not trust. fleet must not get around that.
func (s *hardenedSystem) untrustedScript() {
	s.desk.WriteFile("/root/hello.py", "#!/usr/bin/python3\nprint('hello')\n")
	s.fleet("run", s.name, "--script", "hello.py").OK().Has("hello")
	s.fleet("run", s.name, "--user", "kim", "--script", "hello.py").Want(2).Has("fapolicyd")
}

func (s *hardenedSystem) personalAccount() {
	s.desk.Sh(`fleet role put devs --may StartSession --account +personal && fleet operator add pat --role devs --new pat.credential`).OK()
	s.fleet("exec", "--credential", "pat.credential", s.name, "--", "sh", "-c", "id -un").OK().Has("pat")

	// A session gets the same umask as a login through PAM.
	umask := s.sh("su kim -c umask").OK().Stdout
	s.fleet("exec", "--credential", "pat.credential", s.name, "--", "sh", "-c", "umask").OK().Has("^" + umask)
}

// doctor must notice that fapolicyd blocks fleet, as on a host that got fapolicyd later. Its fix must work.
func (s *hardenedSystem) doctor() {
	s.sh("fleet doctor").Has(`fapolicyd +ok`)
	const config = " /etc/fapolicyd/fapolicyd.conf"
	s.sh("rm /etc/fapolicyd/trust.d/fleet && sed -i 's/,file$//'" + config + " && systemctl restart fapolicyd").OK() // Debian's default
	s.lab.Wait("fapolicyd to block fleet", 2*time.Minute, func() bool { return s.sh("setpriv --reuid nobody sh -c 'fleet version'").Code != 0 })

	s.sh("fleet doctor").Want(1).Has(`fapolicyd +PROBLEM`).Has(`append ",file"`)
	s.desk.Sh("sftp -b /dev/null kim@strict.acme").Want(255).Has("fapolicyd")
	s.sh("sed -i 's/^trust .*/&,file/'" + config + " && systemctl restart fapolicyd && fleet agent --service").OK()
	s.sh("fleet doctor").Has(`fapolicyd +ok`)
	s.awaitOnline()
}

// Ordinary users must be able to run what an installation has replaced, also before the next reboot.
func (s *hardenedSystem) patchInTwoSteps() {
	s.fleet("patch", "install", s.name, "--only", "libc6", "--reboot", "never", "--watch", "2s", "--yes")
	s.sh("apt-get -s install libc6").OK().Has("libc6 is already the newest")
	s.lab.Wait("fapolicyd to trust the C library", time.Minute, func() bool { return s.fleet("exec", "kim@strict", "--", "true").Code == 0 })
	s.patch()
}

// Lab hosts cannot reach a store, so this lays out a snap as snapd does.
func (s *hardenedSystem) snaps() {
	s.sh(`set -e; mkdir -p /var/lib/snapd/snaps /snap/bin /snap/lxd/7/meta; touch /var/lib/snapd/snaps/lxd_7.snap /var/lib/snapd/state.json
		echo 'version: 5.20' >/snap/lxd/7/meta/snap.yaml; ln -s 7 /snap/lxd/current; ln -s /usr/bin/hostname /snap/bin/lxc`).OK()
	s.fleet("run", s.name, "--", "command -v lxc").OK().Has("/snap/bin/lxc")
	s.fleet("inventory", "collect", s.name).OK()
	s.fleet("query", "SELECT Name, Version, Release FROM application WHERE Manager = 'snap'").OK().Has(`lxd +5\.20 +7`)
	s.fleet("patch", "scan", s.name).OK()
	s.fleet("patch", "status", "--by", "patch").Has("the baseline does not cover 1 snap: lxd")
}

func (s *hardenedSystem) unenroll() {
	s.fleet("unenroll", "ann@strict", "--yes").OK()
	s.sh("ls /etc/fapolicyd/trust.d/fleet*").Want(2)
}

// scanByHand returns oscap's result for each rule of hardenedProfiles.
func (s *hardenedSystem) scanByHand() map[string]string {
	results := map[string]string{}
	for _, profile := range hardenedProfiles {
		maps.Copy(results, ruleResults(s.sh("oscap xccdf eval --progress --profile "+profile+" /srv/ssg-debian13-ds.xml").Want(2)))
	}
	return results
}

// ruleResults reads the output of "oscap xccdf eval --progress", whose lines are RULE:RESULT.
func ruleResults(scan lab.Result) map[string]string {
	results := map[string]string{}
	for line := range strings.FieldsSeq(scan.Stdout) {
		rule, result, _ := strings.Cut(strings.TrimPrefix(line, "xccdf_org.ssgproject.content_rule_"), ":")
		results[rule] = result
	}
	return results
}

func (s *hardenedSystem) compareScans(before map[string]string) {
	after := s.scanByHand()
	passed := 0
	for _, rule := range slices.Sorted(maps.Keys(before)) {
		switch {
		case before[rule] == "pass" && after[rule] == "pass":
			passed++
		case before[rule] == "pass":
			s.t.Errorf("%s passed before joining, and is now %q", rule, after[rule])
		case before[rule] != after[rule]:
			s.t.Logf("%s: %s before joining, %s now", rule, before[rule], after[rule])
		}
	}
	s.t.Logf("%d of %d rules pass before and after", passed, len(before))
	if passed < len(before)/2 {
		s.t.Error("the bed is not hardened")
	}
}
