//go:build lab && linux

package lab_test

import (
	"strings"
	"testing"

	"fleet/scripts/lab"
)

// The scenario runs in two virtual machines, because emulation makes each half take many minutes.
func TestSystemSELinuxSessions(t *testing.T) {
	t.Parallel()
	s := newSELinuxSystem(t)

	s.sh("mv /usr/sbin/semodule /usr/sbin/semodule.away").OK()
	if !s.step("join", s.join) || !s.step("without the module", s.withoutModule) {
		return
	}

	s.step("contexts", s.contexts)
	s.step("labels", s.labels)
	s.step("command", s.command)
	s.step("session", s.session)
	s.step("desired state", s.desiredState)
	s.step("upgrade", s.upgrade)
}

// Patching installs a kernel and reboots into it.
func TestSystemSELinuxPatching(t *testing.T) {
	t.Parallel()
	s := newSELinuxSystem(t)
	before := s.sh("uname -r").OK().Stdout
	if !s.step("join", s.join) {
		return
	}

	s.step("patch", s.patch)
	s.step("new kernel", func() {
		after := s.fleet("run", "vm", "--", "uname -r; getenforce").OK().Has("Enforcing").Stdout
		s.t.Logf("before: %safter: %s", before, after)
		if strings.Contains(after, strings.TrimSpace(before)) {
			s.t.Error("the kernel has not changed; build the bed again when it has a security update")
		}
	})
	s.step("session after the reboot", func() { s.sameAsSSH("kim", "id") })
}

// newSELinuxSystem starts a virtual machine with SELinux enforcing, and copies fleet to it.
func newSELinuxSystem(t *testing.T) *system {
	bed := lab.Bed(t, "selinux")
	s := newSystem(t, "vm", "")
	s.lab.StartVM(bed, s.desk)
	s.sh("getenforce").OK().Has("Enforcing")
	s.desk.RunIn(slow, "sh", "-c", "ssh vm 'cat >/usr/local/bin/fleet; chmod 755 /usr/local/bin/fleet' </usr/local/bin/fleet").OK()
	s.sh("loginctl enable-linger root").OK() // starting root's service manager can take longer than its login may
	return s
}

// withoutModule covers a host that was upgraded from a release without the policy module.
func (s *system) withoutModule() {
	s.fleet("exec", "lee@vm", "--", "id").Want(255).Has("cannot apply the account's SELinux context.*fleet agent --service")
	s.fleet("exec", "kim@vm", "--", "id").OK().Has("this session has the agent's SELinux context")
	if r := s.sh("mv /usr/sbin/semodule.away /usr/sbin/semodule && fleet agent --service").OK(); strings.Contains(r.Stderr, "SELinux") {
		s.t.Fatal(r.Stderr)
	}
}

// lee is mapped to user_u.
func (s *system) contexts() {
	const line = "id -Z; rm -f new; touch new; ls -Z new"
	s.sameAsSSH("lee", line).Has("^user_u:user_r:user_t:s0\nuser_u:object_r:user_home_t:s0 new")
	s.sameAsSSH("kim", line).Has("^unconfined_u:unconfined_r:unconfined_t")
	s.sameAsSSH("root", line).Has("^unconfined_u:unconfined_r:unconfined_t")
	s.sameAsSSH("lee", "stty size >/dev/null && ls -Z $(tty) | cut -d : -f 3", "-t", "-t").Has("^user_devpts_t")
	s.sameAsSSH("lee", "passwd -S").Has("^lee ") // a program with its own domain can use the pipes

	// File transfer and forwarding run in the same confined process.
	s.desk.Sh("fleet ssh-config >.ssh/fleet; echo data >file").OK()
	s.desk.RunIn(slow, "scp", "-F", ".ssh/fleet", "file", "lee@vm.acme:").OK()
	s.sh("ls -Z /home/lee/file").OK().Has("user_u:object_r:user_home_t")
	s.desk.RunIn(slow, "sh", "-c", "sleep 20 | ssh -F .ssh/fleet -W localhost:22 lee@vm.acme | head -1").OK().Has("^SSH-2.0")
}

// labels checks new files whose label differs from their directory's.
func (s *system) labels() {
	s.fleet("run", "vm", "--document", "Fleet-File", "Path=/var/www", "State=directory").OK()
	s.fleet("run", "vm", "--document", "Fleet-File", "Path=/etc/yp.conf", "Content=# none").OK()
	s.desk.Sh("mkdir -p site/cgi-bin && echo page >site/index.html && echo script >site/cgi-bin/run").OK()
	s.fleet("cp", "site/cgi-bin", "site/index.html", "vm:/var/www/").OK()
	s.sh("ls -dZ /etc/yp.conf /var/www /var/www/cgi-bin/run").OK().Has(`net_conf_t.*\n.*httpd_sys_content_t.*\n.*httpd_sys_script_exec_t`)
	s.sh(`test -z "$(restorecon -nRvF /var/www /etc/yp.conf | tee /dev/stderr)"`).OK()

	// A label that was set by hand is kept, and inherited.
	s.sh("mkdir /srv/site && chcon -t httpd_sys_content_t /srv/site && chcon -t etc_t /etc/yp.conf").OK()
	s.fleet("cp", "site/index.html", "vm:/srv/site/").OK()
	s.fleet("run", "vm", "--document", "Fleet-File", "Path=/etc/yp.conf", "Content=# changed").OK()
	s.sh("ls -Z /etc/yp.conf /srv/site/index.html").OK().Has(`:etc_t.*\n.*httpd_sys_content_t`)
}
