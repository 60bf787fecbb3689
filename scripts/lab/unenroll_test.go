//go:build lab && linux

package lab_test

import (
	"strings"
	"testing"
)

func unenrollLine(args string) string {
	return "cd /root; FLEET_SUDO_PASSWORD_FILE=password exec fleet unenroll --yes " + args
}

// TestUnenrollWithoutQuorum removes a fleet whose only voter has stopped.
func TestUnenrollWithoutQuorum(t *testing.T) {
	t.Parallel()
	s := newSSHSite(t, 2)
	voter, agent := s.hosts[0], s.hosts[1]
	s.expect(enrollLine("--new acme --root-key acme.key 'host[1-2]' --voters host1"), 0, "2 joined")
	voter.Sh("systemctl stop fleet").OK()

	s.expect(unenrollLine("host2"), 3, "add --force")
	s.expect(unenrollLine("host1 --force"), 2, "it is a voter")
	if !voter.HasFile("/usr/bin/fleet") || !agent.HasFile("/usr/bin/fleet") {
		t.Fatal("a refused removal deleted a binary")
	}

	s.expect(unenrollLine("host2 --force"), 0, "fleet node rm", "1 removed")
	s.expect(unenrollLine("--all"), 3, "name all of its hosts and add --force")
	s.expect(unenrollLine("--all host1 --force"), 0, "only the hosts that you named", "1 removed\n")
	if voter.HasFile("/usr/bin/fleet") || agent.HasFile("/usr/bin/fleet") {
		t.Error("a binary remains")
	}
	if !s.laptop.HasFile("/root/.config/fleet/acme") {
		t.Error("the credential was deleted, although the fleet could not confirm that no member remains")
	}
}

// TestEnrollAtSecondAddress creates a fleet on an address that is not that of the default route.
func TestEnrollAtSecondAddress(t *testing.T) {
	t.Parallel()
	const second = "10.77.0.200"
	s := newSSHSite(t, 1)
	s.lab.Heal()
	s.hosts[0].Sh("ip address add " + second + "/24 dev $(ip -o -4 address show scope global | awk '{ print $2; exit }')").OK()
	create := enrollLine("--new acme --root-key acme.key " + second + " --ssh-option HostKeyAlias=host1")

	s.expect(create+" --dry-run", 0, "add --advertise-ssh")
	s.expect(create+" --advertise-ssh", 0, "1 joined")

	s.hosts[0].Sh("systemctl restart fleet").OK()
	s.hosts[0].WaitReady()
	if nodes := s.laptop.Fleet("node", "ls").OK().Stdout; !strings.Contains(nodes, second+":7790") {
		t.Errorf("after a restart, the voter does not advertise %s:\n%s", second, nodes)
	}
}
