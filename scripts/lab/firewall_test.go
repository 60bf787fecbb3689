//go:build lab && linux

package lab_test

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"fleet/scripts/lab"
)

const (
	fleetPort = "7790"

	// The server accepts TCP connections on three ports, and answers UDP on one.
	portServer = `
import socket
tcp = [socket.create_server(("", p), family=socket.AF_INET6, dualstack_ipv6=True, backlog=1000) for p in (22, 23, 24)]
udp = socket.socket(socket.AF_INET6, socket.SOCK_DGRAM)
udp.bind(("", 23))
print("listening", flush=True)
while True:
    udp.sendto(*udp.recvfrom(16))
`
	portClient = `trap 'exit 1' TERM; exec 3<>"/dev/$1/$2/$3" && if [ "$1" = udp ]; then echo >&3; read -r <&3; fi`
)

// firewalls changes the firewall of web, and connects to it from desk, the only voter.
type firewalls struct {
	t         *testing.T
	lab       *lab.Lab
	desk, web *lab.Host
}

func (f *firewalls) serve() { f.web.Start("python3", "-c", portServer).WaitLog("listening") }

func (f *firewalls) args(on *lab.Host, document string, parameters []string) []string {
	args := []string{"fleet", "run", "--node", on.Name(), "--document", document}
	for _, p := range parameters {
		args = append(args, "--param", p)
	}
	return args
}

func (f *firewalls) run(on *lab.Host, document string, parameters ...string) lab.Result {
	f.t.Helper()
	return f.desk.RunIn(lab.Input{Limit: 5 * time.Minute}, f.args(on, document, parameters)...)
}

func (f *firewalls) port(parameters string) lab.Result {
	f.t.Helper()
	return f.run(f.web, "Fleet-Port", strings.Fields(parameters)...)
}

// ensure changes a port, and requires that the second run changes nothing.
func (f *firewalls) ensure(backend, parameters string) {
	f.t.Helper()
	f.port(parameters).OK().Has(`\bchanged: port .* in ` + backend)
	f.port(parameters).OK().Has(`unchanged: port`)
}

func connects(from *lab.Host, protocol, address, port string) bool {
	return from.Run("timeout", "1", "bash", "-c", portClient, "bash", protocol, address, port).Code == 0
}

// expect takes words such as "23/tcp" (open in both families), "!23/tcp" and "!23/tcp/6".
func (f *firewalls) expect(words string) {
	f.t.Helper()
	for word := range strings.FieldsSeq(words) {
		rest, closed := strings.CutPrefix(word, "!")
		parts := strings.Split(rest, "/")
		for _, address := range f.web.Addresses() {
			if len(parts) == 3 && (parts[2] == "4") != (net.ParseIP(address).To4() != nil) {
				continue
			}
			try := func() bool { return connects(f.desk, parts[1], address, parts[0]) }
			if !closed {
				f.lab.Wait(word+" at "+address, time.Minute, try)
			} else if try() {
				f.t.Fatalf("%s is open at %s:\n%s", rest, address, f.web.Run("nft", "list", "ruleset").Stdout)
			}
		}
	}
}

// unchangedBy fails unless the output of show is the same after do.
func (f *firewalls) unchangedBy(show string, do func()) {
	f.t.Helper()
	before := f.web.Sh(show).OK().Stdout
	do()
	if after := f.web.Sh(show).OK().Stdout; after != before {
		f.t.Fatalf("%s printed:\n%s\nand then:\n%s", show, before, after)
	}
}

// common runs the checks for every backend. Ports 22 to 24 are open at its start; afterwards,
// 23/tcp is open only for desk's IPv4 address.
func (f *firewalls) common(backend, show string) {
	f.expect("22/tcp 23/tcp 24/tcp 23/udp")
	f.unchangedBy(show, func() {
		f.port("Port=22-24 State=closed Check=True").OK().Has(`would change: port 22-24/tcp: close in ` + backend)
	})
	f.ensure(backend, "Port=22-24 State=closed")
	f.expect("!22/tcp !24/tcp 23/udp")
	f.lab.Wait("loopback", time.Minute, func() bool { return connects(f.web, "tcp", "127.0.0.1", "23") })
	f.ensure(backend, "Port=22 State=open")
	f.ensure(backend, "Port=23 State=open Source="+f.desk.Address())
	f.port("Port=23-24 State=closed").OK() // port 23 stays open for desk, whose rule is more specific
	f.ensure(backend, "Port=23/udp State=closed")
	f.expect("22/tcp 23/tcp/4 !23/tcp/6 !24/tcp !23/udp")
	f.unchangedBy(show, func() {
		f.port("Port=" + fleetPort + " State=closed").Want(2).Has(`rolled back: the fleet could no longer connect to this host's port`)
	})
	f.expect(fleetPort + "/tcp")
	f.editSource()
}

// editSource edits an association that opens the closed port 24, from desk's IPv4 address to its IPv6
// address. The old source must be locked out again. Afterwards, the port is closed.
func (f *firewalls) editSource() {
	oldSource, newSource := f.desk.Addresses()[0], f.desk.Addresses()[1]
	put := func(source string) {
		f.desk.RunIn(lab.Input{Limit: 5 * time.Minute},
			"fleet", "state", "put", "office", "--node", "web", "--document", "Fleet-Port", "Port=24", "Source="+source).OK()
	}
	put(oldSource)
	f.expect("24/tcp/4 !24/tcp/6")

	put(newSource)
	f.expect("!24/tcp/4 24/tcp/6 23/tcp/4") // a command has opened port 23

	f.desk.Fleet("state", "rm", "office").OK().Has("hosts keep firewall rules .*: open 24/tcp from " + newSource)
	f.port("Port=24 State=closed Source=" + newSource).OK()
	f.expect("!24/tcp")
}

// TestFirewall covers the nftables backend and the rollback.
func TestFirewall(t *testing.T) {
	t.Parallel()
	lab.Require(t, "python3", "bash")
	start := func(t *testing.T, systemd bool, names ...string) *firewalls {
		t.Parallel()
		l := lab.New(t, lab.Options{Hosts: len(names), Names: names, Systemd: systemd})
		l.Found(1)
		return &firewalls{t, l, l.Host("desk"), l.Host("web")}
	}
	t.Run("host", func(t *testing.T) {
		f := start(t, true, "desk", "web")
		f.rollbacks()
		f.nftables()
	})
	t.Run("voter", func(t *testing.T) {
		f := start(t, false, "desk", "web", "spare")
		spare := f.lab.Host("spare")
		f.web.DropInbound() // both hosts that verify the voter's connectivity are outbound-only
		spare.DropInbound()
		f.run(f.desk, "Fleet-Port", "Port=23", "State=closed").OK().Has(`\bchanged: `)
		f.run(f.desk, "Fleet-Port", "Port="+fleetPort, "State=closed").Want(2).Has(`rolled back: the fleet could no longer connect`)

		f.web.OpenFirewall()
		spare.OpenFirewall()
		f.desk.Fleet("quorum", "add", "--root-key", lab.RootKey, "--yes", "web", "spare").OK()
		spare.PowerOff()
		f.lab.WaitLeader(f.desk, spare, 2*time.Minute)
		f.port("Port=23 State=closed").OK().Has(`\bchanged: `)
		f.port("Port=7000-8000 State=closed Source=" + f.desk.Address()).Want(2).Has(`rolled back: the fleet could no longer connect`)
	})
}

const showNftables = "nft list ruleset; cat /var/lib/fleet/ports.nft 2>/dev/null || true"

// rollbacks cuts web off in several ways, and leaves it without rules.
func (f *firewalls) rollbacks() {
	const good = "flush ruleset\n"
	bad := func(hook string) []string {
		content := good + "table inet bad {\nchain bad {\ntype filter hook " + hook + " priority 0; policy drop;\n}\n}\n"
		return []string{"Path=/etc/nftables.conf", "Content=" + content, "Mode=0644", "Reload=nftables"}
	}
	f.web.WriteFile("/etc/nftables.conf", good)
	f.web.Run("systemctl", "start", "nftables").OK()
	f.unchangedBy(showNftables+"; cat /etc/nftables.conf; stat -c '%a %U' /etc/nftables.conf", func() {
		f.run(f.web, "Fleet-File", bad("output")...).Want(2).Has(`rolled back: this host could no longer connect`)
		f.port("Port=" + fleetPort + "/udp State=closed").Want(2).Has(`rolled back: this host could no longer receive gossip`)

		// If the agent is killed before it verifies a change, it rolls the change back when it restarts.
		command := f.desk.Start(f.args(f.web, "Fleet-File", bad("input"))...)
		f.lab.Wait("the change", 2*time.Minute, func() bool { return f.web.Run("nft", "list", "table", "inet", "bad").Code == 0 })
		f.web.Kill()
		f.expect("!" + fleetPort + "/tcp/4")
		f.web.StartAgent().WaitLog(`change rolled back.*the agent stopped before`)
		f.lab.Wait("the command's result", 5*time.Minute, func() bool { return !command.Running() })
		if strings.Contains(command.Log(), "changed: ") {
			f.t.Fatalf("the change was kept:\n%s", command.Log())
		}
	})
	f.expect(fleetPort + "/tcp")
}

// nftables covers that backend. It leaves web outbound-only.
func (f *firewalls) nftables() {
	f.serve()
	f.unchangedBy(showNftables, func() {
		f.port("Port=23").OK().Has(`unchanged: port 23/tcp`)
		f.port("Port=23 Backend=ufw").Want(2).Has(`ufw is not active`)
	})
	f.common("nftables", showNftables)

	f.web.Sh("nft insert rule inet fleet input tcp dport 24 accept").OK()
	f.ensure("nftables", "Port=24 State=closed")
	f.web.Sh("nft insert rule inet fleet input ip saddr " + f.desk.Address() + " accept").OK()
	f.ensure("nftables", "Port=24 State=closed")
	f.expect("!24/tcp/4")
	f.web.PowerOff()
	f.web.Boot()
	f.web.StartAgent()
	f.web.WaitReady()
	f.serve()
	f.port("Port=24 State=closed").OK().Has(`unchanged: `)
	f.expect("22/tcp !24/tcp")

	f.web.DropInbound() // an outbound-only host has no inbound link to lose
	f.port("Port=22").Want(2).Has(`table inet "firewall" blocks connections`)
	f.ensure("nftables", "Port="+fleetPort+" State=closed")
}

// TestFirewallBackends downloads ufw and firewalld with apt, and installs them on lab hosts only.
func TestFirewallBackends(t *testing.T) {
	t.Parallel()
	lab.Require(t, "python3", "bash", "apt-get", "dbus-daemon")
	start := func(t *testing.T, backend string) *firewalls {
		t.Parallel()
		dir := t.TempDir()
		download := exec.Command("sh", "-c", `apt-get download $(apt-get install -s --reinstall --no-install-recommends "$0" | awk '/^Inst/ {print $2}')`, backend)
		download.Dir = dir
		if out, err := download.CombinedOutput(); err != nil {
			t.Fatalf("download %s: %v\n%s", backend, err, out)
		}
		l := lab.New(t, lab.Options{Hosts: 2, Names: []string{"desk", "web"}, Systemd: true})
		f := &firewalls{t, l, l.Host("desk"), l.Host("web")}
		debs, _ := filepath.Glob(dir + "/*.deb")
		for i, deb := range debs {
			content, err := os.ReadFile(deb)
			if err != nil {
				t.Fatal(err)
			}
			f.web.WriteFile(fmt.Sprintf("/root/%d.deb", i), string(content))
		}
		f.web.RunIn(lab.Input{Limit: 5 * time.Minute, Env: []string{"DEBIAN_FRONTEND=noninteractive"}}, "sh", "-c", "dpkg -i --no-triggers /root/*.deb").OK()
		l.Found(1)
		f.serve()
		return f
	}
	slow := lab.Input{Limit: 5 * time.Minute}

	t.Run("ufw", func(t *testing.T) {
		f := start(t, "ufw")
		f.port("Port=23 State=closed Backend=ufw").Want(2).Has(`ufw is not active`)
		f.web.WriteFile("/etc/ufw/applications.d/legacy", "[Legacy]\ntitle=Legacy\ndescription=Legacy\nports=23/udp|24/tcp\n")
		f.web.RunIn(slow, "sh", "-ec", "ufw allow "+fleetPort+"; ufw allow Legacy; ufw allow 22/tcp; ufw allow 23; ufw --force enable").OK()
		f.common("ufw", "cat /etc/ufw/user.rules /etc/ufw/user6.rules; iptables -S ufw-user-input; ip6tables -S ufw6-user-input")
		f.web.Sh("iptables -F ufw-user-input; iptables -A ufw-user-input -j ACCEPT").OK()
		f.ensure("ufw", "Port=23-24 State=closed")
		f.expect("22/tcp 23/tcp/4 !23/tcp/6 !24/tcp")
		f.web.Sh("iptables -I INPUT -p tcp --dport 24 -j ACCEPT").OK()
		f.port("Port=24 State=closed").Want(2).Has(`chain "INPUT" .* still accepts`)
		f.web.Sh("iptables -I INPUT -p tcp --dport 22 -j REJECT").OK()
		f.port("Port=22").Want(2).Has(`chain "INPUT" .* blocks`)
	})

	t.Run("firewalld", func(t *testing.T) {
		f := start(t, "firewalld")
		f.web.RunIn(slow, "sh", "-ec", "systemctl stop firewalld").OK()
		f.port("Port=23 State=closed Backend=firewalld").Want(2).Has(`firewalld is not active`)
		f.web.RunIn(slow, "sh", "-ec", "firewall-offline-cmd --add-port="+fleetPort+"/tcp --add-port="+fleetPort+"/udp --add-port=23/udp --add-port=24/tcp"+
			"; firewall-offline-cmd --add-service=telnet"+
			"; firewall-offline-cmd --zone=trusted --add-source="+f.desk.Addresses()[1]+"; systemctl start dbus firewalld; firewall-cmd --state").OK()
		f.common("firewalld", "firewall-cmd --list-all-zones | sort; firewall-cmd --permanent --list-all-zones | sort")
		f.web.RunIn(slow, "firewall-cmd", "--reload").OK()
		f.port("Port=23-24 State=closed").OK().Has(`unchanged: `)
		f.expect("22/tcp 23/tcp/4 !23/tcp/6 !24/tcp")
		f.web.ClosePort(22)
		f.port("Port=22").Want(2).Has(`table inet "firewall" blocks connections`)
	})
}
