//go:build lab && linux

package lab_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"fleet/scripts/lab"
)

// Lab hosts share the machine's clock, and fleet enroll reads a host's time with date.
const wrongDate = "#!/bin/sh\nexec /usr/bin/date -d '2 hours ago' \"$@\"\n"

const recordingUFW = "#!/bin/sh\necho 'Status: active'\n[ \"$1\" != allow ] || echo \"$*\" >>/run/ufw\n"

func TestEnroll(t *testing.T) {
	t.Parallel()
	s := newSSHSite(t, 5)
	s.enrollDespiteFaults()
	s.addFromInventory()
	s.addCloneWithRole()
}

func TestEnrollGuide(t *testing.T) {
	t.Parallel()
	steps := pageSteps(t, "../../docs/start/enroll.md")
	if len(steps) == 0 {
		t.Fatal("the guide has no commands for this test")
	}

	s := newSSHSite(t, 5)
	s.lab.Heal() // "fleet run" needs a route to the voters
	s.laptop.WriteFile("/root/hosts.txt", "host4\nhost5\n")
	s.laptop.WriteFile("/root/hosts.ini", "[db]\nhost4\n[web]\nhost5\n")

	input := lab.Input{Env: []string{"FLEET_SUDO_PASSWORD_FILE=/root/password"}, Limit: 10 * time.Minute}
	for _, step := range steps {
		result := s.laptop.RunIn(input, "sh", "-c", "cd /root; "+step.command+" 2>&1")
		result.OK()
		step.check(t, result.Stdout)
	}
}

// enrollDespiteFaults creates a fleet with three faulty hosts and three interruptions. It needs five hosts.
func (s *sshSite) enrollDespiteFaults() {
	first, second := s.hosts[0], s.hosts[1]
	off, wrongClock, changedKey := s.hosts[2], s.hosts[3], s.hosts[4]
	healthy := len(s.hosts) - 3
	create := enrollLine(s.newFleetArgs())

	off.PowerOff()
	installWrapper(wrongClock, "date", wrongDate)
	changedKey.Sh("rm /etc/ssh/key; ssh-keygen -q -t ed25519 -N '' -f /etc/ssh/key; systemctl restart ssh").OK()

	s.expect("fleet enroll --new acme --root-key /root/acme.key host1", 2, "sudo needs a password", "--ask-sudo")
	s.expect(create+" --dry-run", 2,
		fmt.Sprintf(`%d ready to join, 3 failed \(host\[3-5\]\)`, healthy),
		`host4 failed\n.*2h0m0s behind`,
		"Host key for host5 has changed")
	if s.laptop.HasFile("/root/acme.key") || first.HasFile("/usr/bin/fleet") || first.HasFile("/var/lib/fleet/keys") {
		s.t.Fatal("the dry run left files behind")
	}

	// Nothing is created while a planned voter is off.
	s.expect(create, 2, "host3 failed", "not created until all of its voters pass")
	if s.laptop.HasFile("/root/acme.key") || first.HasFile("/usr/bin/fleet") {
		s.t.Fatal("the fleet was created without one of its voters")
	}
	off.Boot()
	off.WriteFile("/usr/bin/.fleet-enroll.before", "an upload from before the power loss")

	s.interrupt(first, "before.*__enroll create", syscall.SIGKILL)
	s.interrupt(first, "after.*__enroll create", syscall.SIGKILL)
	s.expect(enrollLine("--new acme --root-key acme.key host2"), 1, "began to create fleet acme on host1")
	s.interrupt(second, "before.* join ", syscall.SIGINT)

	s.expect("ssh -a -fNL 7790:host1:7790 jump >/dev/null 2>&1", 0)

	// Use a copy of the credential, because it remembers the tunnel's address.
	s.expect("cp /root/.config/fleet/acme /root/copy", 0)
	s.expect("FLEET_ADDRESS=127.0.0.1 fleet activation ls -o name --credential /root/copy", 0, `^$`)
	s.expect(enrollLine("--new acme --root-key acme.key 'host[1-3]' --voters host2"), 1, "already exists with one voter")
	s.expect(create, 2, fmt.Sprintf("2 failed .*; 3 voters; a test command ran on %d\n", healthy+1))

	wrongClock.Sh("rm /usr/local/bin/date").OK()
	s.trustHostKey(changedKey)
	s.expect(create, 0, "uses an ssh tunnel",
		fmt.Sprintf("2 joined, %d already enrolled; 3 voters; a test command ran on %d\n", healthy+1, len(s.hosts)))

	s.expect("grep -o '10.77.0.[0-9]*' /root/.config/fleet/acme | sort -u | wc -l", 0, `^3\n`)
	s.expect("FLEET_ADDRESS=127.0.0.1 fleet node ls --label env=lab -o name | wc -l", 0, fmt.Sprintf("^%d\n", len(s.hosts)))
	s.expect("FLEET_ADDRESS=127.0.0.1 fleet activation ls -o name", 0, `^$`)
	s.checkNothingRemains()
}

// checkNothingRemains looks for uploads, and for secrets in files, logs and the process lists that
// interrupt has saved.
func (s *sshSite) checkNothingRemains() {
	secrets := []string{"fleet1_", siteSudoPassword, s.keyIn("/root/acme.key"), s.keyIn("/root/.config/fleet/acme")}
	patterns := lab.Input{Stdin: strings.Join(secrets, "\n")}

	for _, h := range s.lab.Hosts() {
		places := "/run /tmp /var/tmp /var/log /var/lib/fleet /etc/fleet /home"
		if h != s.laptop {
			places += " /root"
		}
		if found := h.RunIn(patterns, "sh", "-c", "grep -rlF -f - "+places).Stdout; found != "" {
			s.t.Errorf("%s has secrets in:\n%s", h.Name(), found)
		}
		s.lab.Wait("the upload to be removed", time.Minute, func() bool { return h.Sh("ls /usr/bin/.fleet-enroll.*").Code != 0 })
	}
}

// keyIn returns the encoded private key in one of the laptop's files.
func (s *sshSite) keyIn(path string) string {
	var file struct{ Key string }
	if err := json.Unmarshal([]byte(s.laptop.ReadFile(path)), &file); err != nil || file.Key == "" {
		s.t.Fatalf("no key in %s: %v", path, err)
	}
	return file.Key
}

// addFromInventory takes a host out of the fleet, and adds it again under another name.
func (s *sshSite) addFromInventory() {
	stopped, returning := s.hosts[3], s.hosts[4]
	s.expect(enrollLine("--new other --root-key other.key host5"), 2, "belongs to another fleet: acme")

	stopped.Sh("systemctl stop fleet").OK()
	returning.Sh("fleet leave --yes").OK()
	installWrapper(returning, "ufw", recordingUFW)
	s.laptop.WriteFile("/root/hosts.ini", "host4\n[web]\nweb1 ansible_host=host5\n")

	s.lab.Isolate(returning, s.hosts[:3]...)
	s.expect(enrollLine("--inventory hosts.ini @web"), 2, "web1 failed\n.*cannot reach the voter")
	s.lab.Heal()

	s.expect(enrollLine("--inventory hosts.ini"), 0, "1 joined, 1 already enrolled; a test command ran on 2")
	s.expect("fleet run --label group/web=true -- hostname", 0, "host5")
	if returning.HasFile("/run/ufw") {
		s.t.Error("the firewall was changed without --open-firewall")
	}

	s.expect(enrollLine("--inventory hosts.ini web1 --open-firewall"), 0, "1 already enrolled")
	if got := returning.ReadFile("/run/ufw"); got != "allow 7790\n" {
		s.t.Errorf("ufw was called with %q", got)
	}
}

// addCloneWithRole turns a host into a copy of another, and enrolls it as an operator with a narrow role.
func (s *sshSite) addCloneWithRole() {
	original, clone := s.hosts[3], s.hosts[4]
	original.Sh("systemctl stop fleet && tar cf /root/data.tar -C /var/lib/fleet . && systemctl start fleet").OK()
	original.WaitReady()
	original.CopyTo(clone, "/root/data.tar")
	clone.Sh("fleet leave --yes && rm -r /var/lib/fleet/* && tar xf /root/data.tar -C /var/lib/fleet && systemctl start fleet").OK()
	s.lab.Wait("the clone to find its original", time.Minute, func() bool { return clone.HasFile("/var/lib/fleet/gone.json") })
	s.expect(enrollLine("host4 host5 --dry-run"), 0, "1 ready to join, 1 already enrolled")

	s.expect("fleet role put db --may CreateActivation,SendCommand --label role=db", 0)
	s.expect("fleet operator add bob --role db --new /root/bob", 0)
	s.expect(enrollLine("host5 --credential bob --dry-run"), 2, "may not CreateActivation", "--set-label")
	s.expect(enrollLine("host1 host5 --credential bob --set-label role=db"), 2,
		"joining 1 host\nrunning a test", // no warning about the token, which bob may not delete
		"host1 failed\n.*outside your roles",
		"1 joined, 1 failed")
}
