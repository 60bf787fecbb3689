//go:build lab && linux

package lab_test

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/scripts/lab"
)

// describeServer prints what fleet could leave on a server: files, accounts, units and firewall rules.
// The lab mounts a disk on /var/lib/fleet, so only the content of that directory counts.
const describeServer = `
find /etc /usr/bin /usr/sbin /usr/local/bin /usr/local/sbin /usr/lib/systemd /usr/share/bash-completion \
	/var/lib /var/log /var/tmp /var/cache /home /root /tmp /run/lock -printf '%p %m %u\n' |
	grep -v -e '^/var/log/journal/' -e '^/var/lib/sudo/' -e '^/home/ann/.sudo_as_admin' -e '^/var/lib/fleet '
find /run -maxdepth 2 -iname '*fleet*'
find /etc -type f -exec md5sum {} +
systemctl list-unit-files --no-legend
systemctl list-units --all --no-legend '*fleet*'
! command -v ufw >/dev/null || { ufw show added; iptables -S ufw-user-input; ip6tables -S ufw6-user-input; }
`

// A newUser sits at a terminal of 80 columns, in the account dev of the laptop.
type newUser struct {
	*sshSite
	terminal *lab.Terminal
}

// TestNewUser follows a user from the first enrollment to the removal of the fleet. Of the four
// servers, host2 accepts only a password, and the planned voter host3 has ufw.
func TestNewUser(t *testing.T) {
	t.Parallel()
	lab.Require(t, "tmux", "apt-get", "python3")
	u := startNewUser(t)

	before := map[*lab.Host][]string{}
	for _, h := range u.hosts {
		before[h] = describe(h)
	}

	u.enroll()
	u.runQuotedCommands()
	u.updateGroups()
	u.loseTheLaptop()
	u.removeOneHost()
	u.removeTheFleet()

	for _, h := range u.hosts {
		after := describe(h)
		added, removed := linesOnlyIn(after, before[h]), linesOnlyIn(before[h], after)
		t.Logf("%s: of %d lines about files, units and rules, %d were added and %d removed", h.Name(), len(after), len(added), len(removed))
		if len(added)+len(removed) > 0 {
			t.Errorf("%s is not as it was before fleet:\nadded:\n%s\nremoved:\n%s", h.Name(), strings.Join(added, "\n"), strings.Join(removed, "\n"))
		}
	}
}

func startNewUser(t *testing.T) *newUser {
	s := newSSHSite(t, 4)
	s.lab.Heal()
	passwordOnly, firewalled := s.hosts[1], s.hosts[2]

	passwordOnly.WriteFile("/etc/ssh/keys", "")
	firewalled.RunIn(lab.Input{Stdin: downloadDebs(t, "ufw"), Limit: 5 * time.Minute, Env: []string{"DEBIAN_FRONTEND=noninteractive"}},
		"sh", "-ec", "cd /root; tar x; dpkg -i --no-triggers *.deb; rm *.deb; ufw allow 22/tcp; ufw allow from 192.0.2.1 to any port 7790; ufw --force enable").OK()

	s.laptop.Sh("useradd -m -s /bin/bash dev && cp -r /root/.ssh /home/dev && chown -R dev /home/dev").OK()
	terminal := s.laptop.Terminal()
	terminal.Resize(80, 50)
	terminal.Type("exec su - dev")
	terminal.Wait(`dev@laptop:~\$$`, time.Minute)
	return &newUser{sshSite: s, terminal: terminal}
}

func describe(h *lab.Host) []string {
	return strings.Split(h.RunIn(lab.Input{Limit: 5 * time.Minute}, "sh", "-c", describeServer).OK().Stdout, "\n")
}

func linesOnlyIn(lines, others []string) []string {
	known := map[string]bool{}
	for _, line := range others {
		known[line] = true
	}
	return slices.DeleteFunc(slices.Clone(lines), func(line string) bool { return known[line] })
}

// exitLine matches the screen when a command has ended.
const exitLine = `\nexit \d+\n.*\$$`

// An answer is typed once the screen ends with a prompt.
type answer struct{ prompt, text string }

const ctrlC = "C-c"

var sshPassword = answer{`ssh password:`, siteSudoPassword}

// do types a command and its answers. It requires an exit code, and that the screen matches a pattern
// and fits the terminal. In the pattern, a space also matches the start of a new line.
func (u *newUser) do(command string, code int, pattern string, answers ...answer) {
	u.t.Helper()
	u.terminal.Type("clear; tmux clear-history 2>/dev/null; echo ready")
	u.terminal.Wait(`^ready\n.*\$$`, time.Minute)

	u.terminal.Type(command + `; echo "exit $?"`)
	for _, a := range answers {
		screen := u.terminal.Wait(regexp.QuoteMeta(a.prompt)+`$|`+exitLine, 5*time.Minute)
		if !strings.HasSuffix(screen, a.prompt) {
			u.t.Fatalf("the command ended without asking %q:\n%s", a.prompt, screen)
		}
		if a.text == ctrlC {
			u.terminal.Key(ctrlC)
		} else {
			u.terminal.Type(a.text)
		}
	}
	screen := u.terminal.Wait(exitLine, 5*time.Minute)

	_, output, _ := strings.Cut(screen, `echo "exit $?"`+"\n")
	u.t.Logf("$ %s\n%s", command, output)
	if !strings.Contains("\n"+output, fmt.Sprintf("\nexit %d\n", code)) {
		u.t.Fatalf("want exit code %d", code)
	}
	if !regexp.MustCompile("(?s)" + pattern).MatchString(strings.Join(strings.Fields(output), " ")) {
		u.t.Errorf("the output does not match %q", pattern)
	}
	for line := range strings.SplitSeq(output, "\n") {
		if len(strings.TrimRight(line, " ")) > 80 {
			u.t.Errorf("the terminal had to break the line %q", line)
		}
	}
}

func (u *newUser) enroll() {
	const create = "fleet enroll --new acme --root-key acme.key 'host[1-4]' --voters 'host[1-3]'"

	u.do("fleet enroll --new acme --root-key acme.key host2", 2, "host2 failed .* add --ask-pass")

	// Only the voter with the firewall is blamed, and nothing is created on the others.
	u.do(create+" --ask-pass --ask-sudo", 2, `host3 failed no other host reaches this voter .* --open-firewall .*WARNING .* not created`,
		sshPassword, answer{"(Enter for the ssh password):", ""})
	if u.laptop.HasFile("/home/dev/acme.key") || u.hosts[0].HasFile("/usr/bin/fleet") {
		u.t.Fatal("the failed enrollment created a root key or installed fleet")
	}

	u.do(create+" --ask-pass --ask-sudo --open-firewall", 0, "4 joined; 3 voters; a test command ran on 4",
		sshPassword, answer{"(Enter for the ssh password):", ""})
	u.do("fleet node ls", 0, "host4 .*Online")
}

// runQuotedCommands checks on a host that quoted words arrive unchanged.
func (u *newUser) runQuotedCommands() {
	const config = "'debug' => false\n"
	h := u.hosts[3]
	h.Sh("mkdir /srv/site /srv/site/Tom '/srv/site/Tom & Jerry'").OK()
	h.WriteFile("/srv/site/config.php", config)

	u.do("fleet run host4 -- grep '=>' /srv/site/config.php", 0, "'debug' => false")
	if got := h.ReadFile("/srv/site/config.php"); got != config {
		u.t.Errorf("grep changed the file to %q", got)
	}
	u.do(`fleet run host4 --workdir /srv/site -- rmdir "Tom & Jerry"`, 0, "1 Success of 1")
	u.do("fleet run host4 --workdir /srv/site -- echo 'disk > 90%'", 0, `disk > 90% .*1 Success`)
	u.do("fleet run host4 -- awk '{print $3}' /srv/site/config.php", 0, `false .*1 Success`)
	u.do("echo trace | fleet run host4 --stdin -- grep -cE 'debug|trace'", 0, `1 Success`)
	u.do("fleet run host4 -- ls /srv/site '|' wc -l", 64, `fleet run host4 -- 'ls /srv/site \| wc -l'`)
	if got := h.Sh("LC_ALL=C ls /srv/site").OK().Stdout; got != "Tom\nconfig.php\n" {
		u.t.Errorf("the directory has %q, want only Tom and config.php", got)
	}
}

const (
	firstInventory  = "[web]\nhost1\nhost4\n[db]\nhost3\n"
	secondInventory = "[web]\nhost1\n[db]\nhost3\nhost4\n"
)

// updateGroups enrolls members again, with an inventory that then changes.
func (u *newUser) updateGroups() {
	const again = "fleet enroll --inventory hosts.ini --set-label env=prod --ask-sudo"
	sudoPassword := answer{"sudo password:", siteSudoPassword}
	writeInventory := func(content string) {
		u.laptop.WriteFile("/home/dev/hosts.ini", content)
		u.laptop.Sh("chown dev /home/dev/hosts.ini").OK()
	}

	writeInventory(firstInventory)
	u.do(again, 0, `host\[1,4\]: set the label group/web=true`, sudoPassword)
	u.do("fleet run @web -- hostname", 0, "2 Success of 2")

	u.do("fleet node label host4 group/mine=true", 0, "")
	writeInventory(secondInventory)
	u.do(again, 0, "group/mine stays.* host4: set the label group/db=true host4: removed the label group/web", sudoPassword)
	u.do("fleet run @db -- hostname", 0, "2 Success of 2")
	u.do("fleet run @mine -- hostname", 0, "host4")
}

func (u *newUser) loseTheLaptop() {
	u.laptop.Sh(fmt.Sprintf("rm -r /home/dev/.config; printf 'Host first\\n\\tHostName %s\\n' >>/home/dev/.ssh/config", u.hosts[0].Address())).OK()

	u.do("fleet node ls", 4, "fleet login HOST --root-key FILE")
	u.do("fleet login first --root-key acme.key", 0, "operator dev@laptop-2, may do everything")
	u.do("fleet operator rm dev@laptop --yes", 0, "")
	u.do("fleet audit ls --action AppointOperator -o json | grep -c dev@laptop-2", 0, "^[1-9]")

	rootKey := lab.Input{Stdin: u.keyIn("/home/dev/acme.key")}
	for _, h := range u.hosts {
		if found := h.RunIn(rootKey, "sh", "-c", "grep -rlF -f - /var/lib/fleet /var/log /etc /tmp /run /home /root").Stdout; found != "" {
			u.t.Errorf("%s has the root key in:\n%s", h.Name(), found)
		}
	}
}

func (u *newUser) removeOneHost() {
	sudoPassword := answer{"sudo password:", siteSudoPassword}

	u.do("fleet unenroll host1 --ask-sudo", 2, "host1 failed it is a voter", sudoPassword)
	u.do("fleet unenroll host4 --ask-sudo", 0, "removes .*/usr/bin/fleet.* keeps .* 1 removed", sudoPassword, answer{"[y/N]", "y"})
	u.do("fleet unenroll host4 --ask-sudo", 0, "1 without fleet", sudoPassword)
	u.do("fleet enroll host4 --ask-sudo", 0, "1 joined", sudoPassword)
}

// removeTheFleet takes four attempts, because hosts fail and the user presses Ctrl-C.
func (u *newUser) removeTheFleet() {
	const remove = "fleet unenroll --all --ask-pass --ask-sudo"
	login := []answer{sshPassword, {"(Enter for the ssh password):", ""}}
	confirmed := append(slices.Clone(login), answer{"[y/N]", "y"})

	u.hosts[3].Sh("systemctl stop ssh").OK()
	u.do(remove, 2, "host4 failed .* nothing is removed", login...)
	u.hosts[3].Sh("systemctl start ssh").OK()

	// Ctrl-C comes too late for the host that is not a voter.
	installWrapper(u.hosts[3], "flock", pausingFlock)
	u.hosts[3].WriteFile("/run/pause", "before.*__enroll remove\n")
	u.do(remove, 1, "already begun on host4, and continues there", append(slices.Clone(confirmed), answer{"0 of 1", ctrlC})...)
	u.hosts[3].Sh("rm -f /run/pause /run/paused /usr/local/bin/flock").OK()

	// The last step fails on one voter, when the other two are gone and the fleet has no quorum.
	last := u.hosts[0]
	installWrapper(last, "flock", "#!/bin/sh\ncase $* in *'__enroll remove') echo 'out of memory' >&2; exit 1;; esac\nexec /usr/bin/flock \"$@\"\n")
	u.do(remove, 2, "the rule for port 7790 in ufw.* no record of: ufw allow from 192.0.2.1 .* host1 failed .*out of memory.* 3 removed, 1 failed", confirmed...)
	last.Sh("rm /usr/local/bin/flock").OK()

	u.do(remove, 0, "1 removed, 3 without fleet; fleet acme no longer exists", confirmed...)
	if left := u.laptop.Sh("ls -A /home/dev/.config/fleet").Stdout; left != "" {
		u.t.Errorf("the laptop's configuration still has:\n%s", left)
	}
}
