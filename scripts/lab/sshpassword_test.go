//go:build lab && linux

package lab_test

import (
	"strings"
	"testing"
	"time"

	"fleet/scripts/lab"
)

// passwordRecorder is a PAM rule that appends every password that sshd gets to /root/passwords, each
// followed by a line break.
const (
	passwordRecorder     = "auth optional pam_exec.so expose_authtok /usr/local/bin/record-password"
	recordPasswordScript = "#!/bin/sh\n{ tr -d '\\0'; echo; } >>/root/passwords\n"
)

func recordPasswords(h *lab.Host) {
	installWrapper(h, "record-password", recordPasswordScript)
	h.Sh("touch /root/passwords; sed -i '1i " + passwordRecorder + "' /etc/pam.d/sshd").OK()
}

// TestSSHPassword enrolls a host without keys through a jump host. PAM on both shows who got the password.
func TestSSHPassword(t *testing.T) {
	t.Parallel()
	s := newSSHSite(t, 1)
	target, jump := s.hosts[0], s.lab.Host("jump")
	recordPasswords(target)
	recordPasswords(jump)
	target.WriteFile("/etc/ssh/keys", "")
	s.laptop.WriteFile("/root/wrong", "wrong\n")
	enroll := func(passwordFile string) string {
		return "cd /root; FLEET_SSH_PASSWORD_FILE=" + passwordFile + " exec fleet enroll --new acme --root-key acme.key host1"
	}
	wantPasswords := func(h *lab.Host, want string) {
		t.Helper()
		if got := h.ReadFile("/root/passwords"); got != want {
			t.Errorf("%s got the passwords %q, want %q", h.Name(), got, want)
		}
	}

	// A wrong password is tried once, so that it cannot lock the account.
	s.expect(enroll("wrong"), 2, "the host rejected the ssh password")
	wantPasswords(target, "wrong\n")

	// The jump host would accept the same password, but is not given any.
	key := jump.ReadFile("/etc/ssh/keys")
	jump.WriteFile("/etc/ssh/keys", "")
	s.expect(enroll("password"), 2, "a jump host must accept your key")
	jump.RunIn(lab.Input{Stdin: key}, "tee", "/etc/ssh/keys").OK()

	// The enrollment stops midway, while every process is examined.
	installWrapper(target, "flock", pausingFlock)
	target.WriteFile("/run/pause", "before.*__enroll create\n")
	paused := s.laptop.Start("sh", "-c", enroll("password"))
	s.lab.Wait("the enrollment to pause", 5*time.Minute, func() bool { return target.HasFile("/run/paused") || !paused.Running() })
	for _, h := range []*lab.Host{s.laptop, jump} {
		h.Sh("cat /proc/[0-9]*/cmdline /proc/[0-9]*/environ >/run/processes; test -s /run/processes").OK()
	}
	if !strings.Contains(s.laptop.ReadFile("/run/processes"), "SSH_ASKPASS=") {
		t.Fatalf("the saved processes do not include ssh:\n%s", paused.Log())
	}
	target.Sh("rm /run/pause /run/paused").OK()
	s.lab.Wait("the command to exit", 3*time.Minute, func() bool { return !paused.Running() })

	// sudo takes the same password.
	s.expect(enroll("password"), 0, "1 joined")
	wantPasswords(jump, "")
	if !strings.Contains(target.ReadFile("/root/passwords"), siteSudoPassword) {
		t.Error("PAM did not record the password on the host, so it would not on the jump host")
	}

	target.Sh("rm /root/passwords").OK()
	s.checkNothingRemains()
}

// TestSSHAdvice causes each common failure of the real ssh.
func TestSSHAdvice(t *testing.T) {
	t.Parallel()
	s := newSSHSite(t, 1)
	target, jump := s.hosts[0], s.lab.Host("jump")
	jump.WriteFile("/etc/ssh/banner", "AUTHORIZED USE ONLY\n")
	jump.Sh("echo 'Banner /etc/ssh/banner' >>/etc/ssh/sshd_config; systemctl restart ssh").OK()
	s.laptop.WriteFile("/root/servers.ini", "[web]\nhost1\n")
	advises := func(args, advice string) {
		t.Helper()
		result := s.laptop.RunIn(lab.Input{Limit: 5 * time.Minute}, "sh", "-c", enrollLine("--new acme --root-key acme.key "+args))
		t.Logf("$ fleet enroll %s\n%s", args, result.Stderr)
		if !strings.Contains(result.Stderr, advice) || strings.Contains(result.Stderr, "AUTHORIZED") {
			t.Errorf("want the advice %q, and no banner", advice)
		}
	}

	advises("nosuch", "check the name")
	advises("servers.ini", "--inventory FILE")
	advises("host1:22", "Port=")
	advises("host9", "the jump host cannot reach the host")
	advises("host1 --ssh-option ProxyJump=none --ssh-option ConnectTimeout=1", "check that the host is up")
	advises("jump --ssh-option Port=23", "start sshd")
	advises("jump --ssh-option Colour=red", "correct the --ssh-option")
	advises("host1 --ssh-option UserKnownHostsFile=/dev/null", "StrictHostKeyChecking=accept-new")

	target.WriteFile("/etc/ssh/keys", "")
	advises("host1", "--ask-pass")
	target.Sh("printf 'PasswordAuthentication no\\nKbdInteractiveAuthentication no\\n' >>/etc/ssh/sshd_config; systemctl restart ssh").OK()
	advises("host1", "that it has your public key")

	s.laptop.Sh("chmod 644 /root/.ssh/id_ed25519").OK()
	advises("jump", "chmod 600")
	s.laptop.Sh("chmod 600 /root/.ssh/id_ed25519; ssh-keygen -q -p -N passphrase -f /root/.ssh/id_ed25519").OK()
	advises("jump", "ssh-add")
}
