//go:build lab && linux

package lab_test

import (
	"os"
	"strings"
	"testing"
	"time"

	"fleet/scripts/lab"
)

const asNobody = "setpriv --reuid nobody --regid nogroup --clear-groups env HOME=/tmp "

// typeOn runs a line, and logs it with its output. Run the test with -v to read the messages.
func typeOn(t *testing.T, h *lab.Host, line string) lab.Result {
	t.Helper()
	began := time.Now()
	r := h.Sh(line)
	t.Logf("%s# %s\n%s%s[exit %d after %.1fs]", h.Name(), line, r.Stdout, r.Stderr, r.Code, time.Since(began).Seconds())
	return r
}

// TestInstallMistakes follows the README with mistakes at each step, and does what each message says.
func TestInstallMistakes(t *testing.T) {
	t.Parallel()
	lab.Require(t, "/usr/bin/python3")
	l := lab.New(t, lab.Options{Hosts: 4, Systemd: true})
	host1, host2, host3, clone := l.Hosts()[0], l.Hosts()[1], l.Hosts()[2], l.Hosts()[3]
	const (
		initialize = "fleet init --name acme --root-key " + lab.RootKey
		join       = "fleet join --token-file " + lab.Token
		addVoters  = "fleet quorum add host2 host3 --yes --root-key "
		data       = "/var/lib/fleet"
	)
	cloneFrom := func(h *lab.Host) {
		archive := h.Sh("tar -C " + data + " -c . | base64").Stdout
		clone.RunIn(lab.Input{Stdin: archive}, "sh", "-c", "base64 -d | tar -C "+data+" -x").OK()
	}

	// Step 1: create the fleet.
	typeOn(t, host1, asNobody+initialize).Want(4).Has("with sudo")
	host1.FillDisk(data)
	typeOn(t, host1, initialize).Want(1).Has("the disk containing /var/lib/fleet is full")
	host1.FreeDisk(data)
	typeOn(t, host1, initialize).OK()
	typeOn(t, host1, asNobody+"fleet activation create").Want(4).Has("with sudo")
	typeOn(t, host1, asNobody+"fleet doctor").Want(1).Has("sudo fleet doctor").Has("probably by this host's agent")
	host1.Sh("fleet activation create --limit 3 | fold -w 60 >" + lab.Token).OK()
	for _, h := range l.Hosts()[1:] {
		host1.CopyTo(h, lab.Token)
	}
	cloneFrom(host1)
	typeOn(t, clone, "fleet agent --service").Want(1).Has("is a copy of host1")
	typeOn(t, clone, join).Want(1).Has("fleet uninstall --purge, then fleet join")
	typeOn(t, clone, "fleet uninstall --purge --yes").OK()

	// Step 2: join.
	host2.Sh(initialize).OK()
	typeOn(t, host2, join).Want(1).Has("fleet uninstall --purge --force && fleet context rm acme")
	host2.Sh("fleet uninstall --purge --force --yes && fleet context rm acme --yes").OK()
	typeOn(t, host2, "fleet join "+host1.Address()).Want(64).Has("the join token contains the addresses")
	server := host2.Start("/usr/bin/python3", "-uc", "import socket, time; s = socket.create_server(('', 7790)); print('ready'); time.sleep(600)")
	server.WaitLog("ready")
	typeOn(t, host2, join).Want(1).Has(`port 7790 is in use by process \d+ \(python3\)`)
	server.Stop()
	host2.FillDisk(data)
	typeOn(t, host2, join).Want(1).Has("is full")
	host2.FreeDisk(data)
	host2.Sh(join).OK()
	host3.Sh(join).OK()

	cloneFrom(host2)
	agent := clone.StartAgent()
	agent.WaitLog("is a copy of host2")
	typeOn(t, host1, "fleet run host2 -- hostname").OK().Has("^host2")
	typeOn(t, clone, "fleet doctor").Want(1).Has("is a copy of host2")
	typeOn(t, clone, "fleet status").Want(1).Has("fleet join --node-name")
	agent.Stop()
	clone.Sh("cd " + data + "; mkdir photos share; mount -t tmpfs x share; touch photos/a share/b work/local-c blob/tmp-d").OK()
	typeOn(t, clone, join).OK().Has("node +host4")

	// Step 3: add voters.
	typeOn(t, host1, addVoters+lab.Token).Want(1).Has("contains a join token")
	host3.ClosePort(7790)
	host3.Sh("systemctl restart fleet").OK()
	host3.WaitReady()
	typeOn(t, host1, addVoters+lab.RootKey).Want(1).Has("error: host1 cannot connect to host3").Has("open port 7790")
	host3.OpenFirewall()
	host3.FillDisk(data)
	typeOn(t, host1, addVoters+lab.RootKey).Want(1).Has("host3 cannot become a voter: .* is full")
	host3.FreeDisk(data)
	typeOn(t, host1, addVoters+lab.RootKey).OK()

	// Step 4: use it.
	typeOn(t, host2, "fleet run --all -- uname -s").Want(4).Has("fleet login host1")
	typeOn(t, host1, "fleet shell hots2").Want(255).Has("did you mean host2")
	host1.Sh("install -d -o nobody -m 700 /srv/gw; fleet gateway key create ci --role viewer --until 1h --dir /srv/gw").OK()
	host1.Sh(asNobody + "sh -c 'cat /srv/gw/*.secret /srv/gw/ci.credential >/dev/null'").OK()
	host1.Sh("fleet run host4 -- 'mkdir m && mount --bind " + data + "/photos m'").OK()

	// A second binary, and then a package.
	clone.Sh("echo >>/usr/local/bin/fleet").OK()
	typeOn(t, clone, join).OK().Has("the service runs a different binary")
	postinst, err := os.ReadFile("../packages/postinst")
	if err != nil {
		t.Fatal(err)
	}
	clone.Sh("fleet leave --yes; cp /etc/systemd/system/fleet.service /usr/lib/systemd/system/").OK()
	clone.Sh(string(postinst)).OK().Has("/usr/local/bin/fleet hides").Has("overrides this package's service file")
	typeOn(t, clone, "fleet uninstall --purge --yes").OK().Has("keeps +the other files")
	left := clone.Sh("cd " + data + "; find . /usr/bin/fleet -name m -prune -o -type f -print | sed 's,^[.]/,,' | LC_ALL=C sort").OK().Stdout
	if got := strings.Join(strings.Fields(left), " "); got != "/usr/bin/fleet blob/tmp-d photos/a share/b work/local-c" {
		t.Errorf("after the purge: %s", got)
	}
}

// TestClockAndFirewallMistakes checks that the right host is blamed.
func TestClockAndFirewallMistakes(t *testing.T) {
	t.Parallel()
	l := lab.New(t, lab.Options{Hosts: 3, Clocks: true})
	l.Found(1)
	host1, host2, host3 := l.Hosts()[0], l.Hosts()[1], l.Hosts()[2]
	host3.SkewClock(-10 * time.Minute)
	typeOn(t, host2, "fleet doctor "+host1.Address()+" "+host3.Address()).Want(1).Has(`set the clock on (host3|10.77.0.3)`)
	typeOn(t, host1, "fleet doctor "+host3.Address()).Want(1).Has(`set the clock on (host3|10.77.0.3)`)
	host2.SkewClock(10 * time.Minute)
	typeOn(t, host1, "fleet quorum add host2 host3 --yes --root-key "+lab.RootKey).OK().Has("clock of host2 is 10m0s ahead").Has("clock of host3 is 10m0s behind")
	typeOn(t, host1, "fleet run --all -- true").Want(3).Has("clocks disagree.*host2 is 10m0s ahead of host1")
	typeOn(t, host1, "fleet quorum remove host2 host3 --yes --root-key "+lab.RootKey).OK()
	typeOn(t, host1, "fleet run --all -- true").OK()

	host2.Sh("nft 'add table inet t; add chain inet t o { type filter hook output priority 0; }; add rule inet t o tcp dport 7790 drop'").OK()
	typeOn(t, host2, "fleet doctor "+host1.Address()).Want(1).Has("outbound on this host or inbound on that one")
}

// TestMistakesAfterSetup pastes several lines at a prompt, boots a clone first, and joins after a restore.
func TestMistakesAfterSetup(t *testing.T) {
	t.Parallel()
	lab.Require(t, "tmux")
	l := lab.New(t, lab.Options{Hosts: 2, Systemd: true})
	host1, host2 := l.Hosts()[0], l.Hosts()[1]
	const join = "fleet join --token-file " + lab.Token
	host1.Sh("fleet init --name acme --root-key " + lab.RootKey + " && fleet activation create --token-file " + lab.Token).OK()
	host1.CopyTo(host2, lab.Token)
	host1.Sh("systemctl stop fleet; cp -a /var/lib/fleet /root/old; systemctl start fleet").OK()
	host1.WaitReady()

	term := host1.Terminal()
	term.Type("fleet param put /m --secret; sleep 1; echo status=$?")
	term.Wait(`(?m):\s*$`, time.Minute)
	term.Type("one\ntwo\ntouch /root/pasted")
	term.Wait("status=0", time.Minute)
	term.Type("echo $((6*7))done")
	if term.Wait("42done", time.Minute); host1.HasFile("/root/pasted") {
		t.Error("the shell ran the third line of a pasted secret")
	}
	term = host2.Terminal()
	term.Type("fleet join")
	term.Wait("Token:", time.Minute)
	token := strings.TrimSpace(host2.ReadFile(lab.Token))
	term.Type(token[:70] + "\n\n  " + token[70:])
	term.Wait("ready after", time.Minute)

	host1.Sh("systemctl stop fleet; rm -r /var/lib/fleet/*; cp -a /root/old/. /var/lib/fleet; printf '%032d\\n' 1 >/etc/machine-id; systemctl start fleet").OK()
	host1.WaitReady()
	typeOn(t, host1, "fleet leave --yes").Want(1).Has("may be a clone of host1")
	typeOn(t, host1, join+" --node-name other").Want(1).Has("other was not enrolled")
	typeOn(t, host2, join).Want(1).Has("does not know this host")
	host2.Sh("fleet uninstall --purge --yes && " + join).OK()

	// Confirming a move also renews the certificate, if a voter is running.
	host2.Sh("systemctl stop fleet; printf '%032d\\n' 2 >/etc/machine-id").OK()
	typeOn(t, host2, "fleet join --rejoin").OK().Has("now has the host's identity").Has("certificate renewed")
	typeOn(t, host1, "systemctl stop fleet; fleet join --rejoin").OK().Has("is the only voter")
}
