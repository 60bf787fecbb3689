//go:build lab && linux

package lab_test

import (
	"fmt"
	"regexp"
	"syscall"
	"testing"
	"time"

	"fleet/scripts/lab"
)

const siteSudoPassword = `pass 'word' $HOME \n`

const siteSSHConfig = `Host host*
	ProxyJump jump
Host *
	User ann
`

const siteSSHDConfig = `HostKey /etc/ssh/key
AuthorizedKeysFile /etc/ssh/keys
KexAlgorithms curve25519-sha256
Ciphers aes128-gcm@openssh.com
UsePAM yes
Subsystem sftp internal-sftp
`

// pausingFlock wraps the flock with which fleet enroll runs each step on a host. It stops at the
// step that /run/pause names, and cancels that step when the file is removed.
const pausingFlock = `#!/bin/sh
pause() {
	echo "$*" | grep -qf /run/pause 2>/dev/null || return 0
	cat /proc/[0-9]*/cmdline /proc/[0-9]*/environ >/run/processes 2>/dev/null
	touch /run/paused
	while [ -e /run/pause ]; do sleep 0.1; done
	exit 1
}
pause before "$@"
/usr/bin/flock "$@" || exit
pause after "$@"
`

// An sshSite is a laptop, and hosts without fleet that it reaches only through a jump host. The
// account ann has sudo with a password.
type sshSite struct {
	t      testing.TB
	lab    *lab.Lab
	laptop *lab.Host
	hosts  []*lab.Host
}

func newSSHSite(t testing.TB, size int) *sshSite {
	lab.Require(t, "ssh", "/usr/sbin/sshd", "sudo")
	names := []string{"laptop", "jump"}
	for i := 1; i <= size; i++ {
		names = append(names, fmt.Sprint("host", i))
	}
	l := lab.New(t, lab.Options{Hosts: len(names), Names: names, Systemd: true, Families: lab.IPv4Only, Disk: 256 << 20})
	s := &sshSite{t: t, lab: l, laptop: l.Host("laptop"), hosts: l.Hosts()[2:]}

	s.laptop.Sh("mkdir -m 700 /root/.ssh; ssh-keygen -q -t ed25519 -N '' -f /root/.ssh/id_ed25519").OK()
	s.laptop.WriteFile("/root/.ssh/config", siteSSHConfig)
	s.laptop.WriteFile("/root/password", siteSudoPassword+"\n")

	s.prepare(l.Host("jump"))
	for _, h := range s.hosts {
		s.prepare(h)
		l.Cut(s.laptop, h)
	}
	return s
}

func (s *sshSite) prepare(h *lab.Host) {
	h.Sh(`set -e
		rm /usr/local/bin/fleet
		useradd -m -s /bin/bash -G sudo ann
		sed -i /pam_motd/d /etc/pam.d/sshd
		mkdir -p -m 755 /etc/ssh /etc/sudoers.d
		ssh-keygen -q -t ed25519 -N '' -f /etc/ssh/key`).OK()
	h.RunIn(lab.Input{Stdin: "ann:" + siteSudoPassword + "\n"}, "chpasswd").OK()
	h.WriteFile("/etc/ssh/sshd_config", siteSSHDConfig)
	h.WriteFile("/etc/ssh/keys", s.laptop.ReadFile("/root/.ssh/id_ed25519.pub"))
	h.Sh("chmod 644 /etc/ssh/keys; systemctl enable --now ssh").OK()
	s.trustHostKey(h)
}

func (s *sshSite) trustHostKey(h *lab.Host) {
	line := h.Name() + " " + h.ReadFile("/etc/ssh/key.pub")
	s.laptop.RunIn(lab.Input{Stdin: line}, "tee", "-a", "/root/.ssh/known_hosts").OK()
}

// installWrapper puts a script ahead of the system's program in a host's PATH.
func installWrapper(h *lab.Host, name, script string) {
	h.WriteFile("/usr/local/bin/"+name, script)
	h.Run("chmod", "755", "/usr/local/bin/"+name).OK()
}

func enrollLine(args string) string {
	return "cd /root; FLEET_SUDO_PASSWORD_FILE=password exec fleet enroll " + args
}

// newFleetArgs are the arguments that make a fleet of all hosts.
func (s *sshSite) newFleetArgs() string {
	return fmt.Sprintf("--new acme --root-key acme.key 'host[1-%d]' --voters 'host[1-3]' --set-label env=lab", len(s.hosts))
}

// expect runs a line on the laptop, and requires an exit code and patterns in its output.
func (s *sshSite) expect(line string, code int, patterns ...string) {
	s.t.Helper()
	result := s.laptop.RunIn(lab.Input{Limit: 20 * time.Minute}, "sh", "-c", line)
	output := result.Stderr + result.Stdout
	s.t.Logf("$ %s\n%s", line, output)

	if result.Code != code {
		s.t.Fatalf("exit code %d, want %d", result.Code, code)
	}
	for _, pattern := range patterns {
		if !regexp.MustCompile(pattern).MatchString(output) {
			s.t.Errorf("the output does not match %q", pattern)
		}
	}
}

// interrupt starts to create the fleet, and sends the command a signal when a host reaches a step.
func (s *sshSite) interrupt(h *lab.Host, step string, signal syscall.Signal) {
	s.t.Helper()
	installWrapper(h, "flock", pausingFlock)
	h.WriteFile("/run/pause", step+"\n")

	command := s.laptop.Start("sh", "-c", enrollLine(s.newFleetArgs()))
	s.lab.Wait(step, 10*time.Minute, func() bool { return h.HasFile("/run/paused") || !command.Running() })
	s.laptop.Sh("cat /proc/[0-9]*/cmdline >/run/processes; test -s /run/processes").OK()
	command.Signal(signal)
	s.lab.Wait("the command to exit", 3*time.Minute, func() bool { return !command.Running() })

	h.Sh("rm /run/pause /run/paused").OK()
	s.t.Logf("%s at %q:\n%s", signal, step, command.Log())
}
