//go:build lab && linux

package lab_test

import (
	"testing"

	"fleet/scripts/lab"
)

// The probe prints the running value, and the value that systemd sets in a new network namespace.
// Hosts share the kernel, so the cases use only parameters of the host's network namespace.
func TestAnsibleSysctl(t *testing.T) {
	const (
		key  = "net.ipv4.tcp_fin_timeout"
		set  = "name: " + key + ", value: '31'"
		list = "net.ipv4.tcp_rmem"
		own  = "/etc/sysctl.d/50-x.conf"
	)
	probe := func(name string) string {
		return "sysctl -n " + name + "; unshare --net sh -c '/lib/systemd/systemd-sysctl --prefix=" + name + "; sysctl -n " + name + "' 2>/dev/null"
	}
	lines := "; cat /etc/sysctl.d/*.conf | grep -c ^net"
	const leftover = "Ansible leaves the line in the file"
	ansibleSuite{
		action: "fleet:sysctl", module: "ansible.posix.sysctl", collections: []string{"ansible/posix"}, probe: probe(key),
		reset: "cd /etc/sysctl.d; rm -f *.conf /usr/lib/sysctl.d/*; : >../sysctl.conf; ln -s ../sysctl.conf 99-sysctl.conf; sysctl -q " + key + "=60 " + list + "='4096 5000 6000'",
		cases: []ansibleCase{
			{name: "only running", setup: "sysctl " + key + "=31", fleet: set, want: "31 31"},
			{name: "only saved", setup: "echo " + key + "=31 >../sysctl.conf", fleet: set, ansible: set + ", sysctl_set: true", want: "31 31"},
			{name: "vendor file", setup: "echo " + key + "=5 >/usr/lib/sysctl.d/50-x.conf", fleet: set, want: "31 31"},
			{name: "duplicates", setup: "printf '" + key + "=31\\n " + key + " = 5' >" + own, fleet: set + ", file: " + own, ansible: set + ", sysctl_file: " + own, want: "31 31"},
			{name: "no final newline", setup: "printf '#" + key + "=31' >../sysctl.conf", fleet: set + ", file: /etc/sysctl.conf", ansible: set, want: "31 31"},
			{name: "later file", setup: "echo -net/ipv4/tcp_fin_timeout=5 >zzz.conf", fleet: set, fails: "zzz.conf overrides", want: "60 5", differs: "Ansible succeeds, and a reboot reverts the value"},
			{name: "later file agrees", setup: "echo " + key + "=31 >zzz.conf", fleet: set, want: "31 31"},
			{name: "later file is masked", setup: "echo " + key + "=5 >/usr/lib/sysctl.d/zzz.conf; ln -s /dev/null zzz.conf", fleet: set, want: "31 31"},
			{name: "later wildcard", setup: "echo 'net.ipv4.tcp_fin_*=5' >zzz.conf", fleet: set, want: "31 31"},
			{name: "sysctl.conf disagrees", setup: "echo " + key + "=5 >../sysctl.conf", fleet: set, fails: "/etc/sysctl.conf overrides", want: "60 5", differs: "Ansible edits sysctl.conf by default"},
			{name: "sysctl.conf is not read", setup: "rm 99-sysctl.conf", fleet: set + ", file: /etc/sysctl.conf", ansible: set, fails: "does not read", want: "60 60", differs: "Ansible succeeds, and a reboot reverts the value"},
			{name: "list", fleet: "name: " + list + ", value: '4096  8192 9000'", probe: probe(list), want: "4096 8192 9000 4096 8192 9000"},
			{name: "partly rejected", fleet: "name: " + list + ", value: '4097 x 9000'", probe: "sysctl -n " + list + lines, fails: "the kernel re", want: "4096 5000 6000 0", differs: leftover},
			{name: "unknown name", fleet: "name: net.ipv4.nowhere, value: '1'", probe: "true" + lines, fails: "no such parameter", want: "0", differs: leftover},
			{name: "hexadecimal", fleet: "name: " + key + ", value: '0x1f'", fails: `reports "31"`, want: "60 60", differs: "fleet requires a value that it can compare with the kernel's"},
			{
				name: "interface with a dot", setup: "ip link add v.1 type veth", fleet: "name: net.ipv4.conf.v/1.arp_ignore, value: '2'",
				probe: "cat /proc/sys/net/ipv4/conf/v.1/arp_ignore", want: "2",
			},
			{
				name: "absent", setup: "sysctl " + key + "=31 >" + own, fleet: "name: " + key + ", state: absent, file: " + own,
				ansible: "name: " + key + ", state: absent, sysctl_file: " + own, want: "31 60",
			},
		},
	}.run(t)
}

func TestAnsibleService(t *testing.T) {
	const (
		start, stop, enable = "name: NAME, state: started", "name: NAME, state: stopped", "name: NAME, enabled: true"

		links   = "cd /etc/systemd/system; find . -type l -lname '*/NAME[.@]*' | sort"
		anyLink = "Ansible accepts any link to the unit"
		stale   = "Ansible starts the old definition unless daemon_reload is set"
		loaded  = "systemctl enable NAME; systemctl status NAME || true; "
		limit   = "pid=$(systemctl show -P MainPID NAME); [ $pid = 0 ] || awk '/open files/ {print $4}' /proc/$pid/limits"
	)
	ansibleSuite{
		action: "fleet:service", module: "systemd", probe: "systemctl is-active NAME; systemctl is-enabled NAME 2>/dev/null",
		reset: `cd /etc/systemd/system; printf '[Install]\nWantedBy=multi-user.target\n[Service]\nExecStart=/bin/sleep infinity\n' >NAME.service`,
		cases: []ansibleCase{
			{name: "failed", setup: "systemctl start NAME; systemctl kill -s KILL NAME; until systemctl is-failed NAME; do sleep 0.1; done", fleet: start, want: "active disabled"},
			{name: "masked", setup: "rm NAME.service; systemctl mask NAME", fleet: start, fails: "is masked", want: "inactive masked"},
			{name: "masked while running", setup: "mv NAME.service /lib/systemd/system; systemctl start NAME; systemctl mask NAME", fleet: stop, want: "inactive masked"},
			{name: "start a missing unit", setup: "rm NAME.service", fleet: start, probe: "systemctl is-active NAME", fails: "does not exist", want: "inactive"},
			{name: "stop a missing unit", setup: "rm NAME.service", fleet: stop, probe: "systemctl is-active NAME", want: "inactive", differs: "Ansible fails, although nothing runs"},
			{name: "disable while running", setup: "systemctl enable --now NAME", fleet: "name: NAME, enabled: false", want: "active disabled"},
			{name: "enabled until reboot", setup: "systemctl enable --runtime NAME", fleet: enable, want: "inactive enabled", differs: anyLink},
			{name: "static", setup: "sed -i 1,2d NAME.service", fleet: enable, fails: "is static", want: "inactive static", differs: "Ansible succeeds, although nothing starts the unit"},
			{name: "exits", setup: "sed -i s/infinity/0.1/ NAME.service", fleet: start, probe: "systemctl is-enabled NAME", fails: "stay running|exited at once", want: "disabled", differs: "Ansible does not wait"},
			{
				name: "WantedBy changed", setup: loaded + "sed -i s/multi-user/graphical/ NAME.service", fleet: enable, probe: links,
				want: "./graphical.target.wants/NAME.service ./multi-user.target.wants/NAME.service", differs: anyLink,
			},
			{
				name: "install section in a drop-in", setup: loaded + `mkdir NAME.service.d; printf '[Install]\nRequiredBy=x.target\nAlias=NAMEb.service' >NAME.service.d/a.conf`,
				fleet: enable, probe: links, want: "./NAMEb.service ./multi-user.target.wants/NAME.service ./x.target.requires/NAME.service", differs: anyLink,
			},
			{
				name: "template changed", setup: "mv NAME.service NAME@.service; systemctl enable NAME@a; sed -i s/multi-user/x@%i/ NAME@.service", fleet: "name: NAME@a, enabled: true",
				probe: links, want: "./multi-user.target.wants/NAME@a.service ./x@a.target.wants/NAME@a.service", differs: anyLink,
			},
			{name: "first drop-in", setup: loaded + `mkdir NAME.service.d; printf '[Service]\nLimitNOFILE=777' >NAME.service.d/a.conf`, fleet: start, probe: limit, want: "777", differs: stale},
			{
				name: "new overriding unit", setup: "mv NAME.service /lib/systemd/system; " + loaded + "sed '$aLimitNOFILE=777' /lib/systemd/system/NAME.service >NAME.service",
				fleet: start, probe: limit, want: "777", differs: stale,
			},
		},
	}.run(t)
}

func TestAnsiblePackage(t *testing.T) {
	lab.Require(t, "dpkg-deb", "apt-ftparchive")
	const present, absent, latest = "name: NAME", "name: NAME, state: absent", "name: NAME, state: latest"
	const old = "dpkg -i NAME_1_all.deb; "
	ansibleSuite{
		action: "fleet:package", module: "apt",
		prepare: func(h *lab.Host) { // an empty database makes apt fast
			h.Sh(`rm -rf /etc/apt/sources.list.d/* /etc/apt/apt.conf.d/* /var/lib/apt/extended_states; : >/var/lib/dpkg/status; : >/var/lib/dpkg/triggers/File
				mkdir -m 755 /srv/debs; echo 'deb [trusted=yes] copy:/srv/debs ./' >/etc/apt/sources.list`).OK()
		},
		reset: `deb() {
				mkdir -p $1/DEBIAN $1/etc; echo v$2 >$1/etc/$1; echo /etc/$1 >$1/DEBIAN/conffiles
				printf "Package: $1\nVersion: $2\nArchitecture: all\nMaintainer: x\nDescription: x\n$3\n" >$1/DEBIAN/control; dpkg-deb -Znone -b $1 /srv/debs
			}
			deb NAME 1; deb NAME 2 'Provides: NAME-virtual'; deb NAME-app 1 'Depends: NAME'; deb NAME-rival 1 'Conflicts: NAME'
			cd /srv/debs; apt-ftparchive packages . >Packages; rm -rf /var/lib/apt/lists/*; apt-get update`,
		probe: `dpkg-query -W -f '${db:Status-Abbrev} ${Version}\n' NAME 2>/dev/null | grep -v '^.n' || echo none; cat /etc/NAME 2>/dev/null; apt-mark showauto | grep -x NAME`,
		cases: []ansibleCase{
			{name: "outdated", setup: old, fleet: present, want: "ii 1 v1"},
			{name: "edited configuration", setup: old + "echo mine >/etc/NAME", fleet: latest, want: "ii 2 mine"},
			{name: "only configuration left", setup: old + "dpkg -r NAME", fleet: present, want: "ii 2 v2"},
			{name: "automatic", setup: "apt-get -y install NAME-app", fleet: present, want: "ii 2 v2"},
			{name: "automatic and outdated", setup: old + "apt-mark auto NAME", fleet: latest, want: "ii 2 v2"},
			{name: "downgrade", setup: "dpkg -i NAME_2_all.deb", fleet: "name: NAME=1", ansible: "name: NAME=1, allow_downgrade: true", want: "ii 1 v1"},
			{name: "unknown version", setup: old, fleet: "name: NAME=3", fails: "not found", want: "ii 1 v1"},
			{name: "held", setup: old + "apt-mark hold NAME", fleet: latest, fails: "held", want: "hi 1 v1"},
			{name: "unpacked", setup: "dpkg --unpack NAME_2_all.deb", fleet: present, want: "ii 2 v2"},
			{name: "no indexes", setup: "rm /var/lib/apt/lists/*Packages*", fleet: present, ansible: present + ", update_cache: true", want: "ii 2 v2"},
			{name: "remove keeps configuration", setup: old, fleet: absent, want: "rc 1 v1"},
			{name: "needed by another", setup: old + "dpkg -i NAME-app_*", fleet: absent, fails: "also remove", want: "ii 1 v1", differs: "fleet removes other packages only with allowRemovals"},
			{name: "conflict", setup: "dpkg -i NAME-rival_*", fleet: present + ", allowRemovals: true", ansible: present, want: "ii 2 v2"},
			{name: "virtual", fleet: "name: NAME-virtual", fails: "name its provider", want: "none", differs: "Ansible installs the only provider"},
		},
	}.run(t)
}

// The probe connects from a network namespace inside the host.
func TestAnsiblePort(t *testing.T) {
	lab.Require(t, "python3")
	const (
		open, allow  = "port: NUMBER", "port: 'NUMBER', proto: tcp, rule: allow"
		closed, deny = "port: NUMBER, state: closed", "port: 'NUMBER', proto: tcp, rule: deny"
		appends      = "Ansible appends its rule after the one that contradicts it"
		onlyUFW      = "Ansible succeeds, because it examines only ufw's rules"
	)
	debs := downloadDebs(t, "ufw")
	ansibleSuite{
		action: "fleet:port", module: "community.general.ufw", collections: []string{"community/general"},
		prepare: func(h *lab.Host) {
			h.RunIn(lab.Input{Stdin: debs, Limit: ansibleLimit}, "sh", "-ec", `tar x; DEBIAN_FRONTEND=noninteractive dpkg -i --no-triggers *.deb; ufw logging off; ufw --force enable
				ip netns add client; ip link add v0 up type veth peer v1 netns client; ip addr add 10.78.0.1/24 dev v0
				ip -n client addr add 10.78.0.2/24 dev v1; ip -n client link set v1 up`).OK()
			h.Start("python3", "-uc", "import socket, signal; s = [socket.create_server(('', 4000+i)) for i in range(20)]; print('listening'); signal.pause()").WaitLog("listening")
		},
		reset: "legacy() { iptables-legacy -A INPUT \"$@\"; }; iptables-legacy -P INPUT ACCEPT; iptables-legacy -F; legacy -i lo -j ACCEPT",
		probe: "ip netns exec client python3 -Sc \"import socket; socket.create_connection(('10.78.0.1', NUMBER), 0.5)\" 2>/dev/null && echo open || echo closed",
		cases: []ansibleCase{
			{name: "denied", setup: "ufw deny NUMBER/tcp", fleet: open, ansible: allow, want: "open"},
			{name: "allowed", setup: "ufw allow NUMBER/tcp comment mine", fleet: closed, ansible: deny, want: "closed"},
			{name: "only UDP is allowed", setup: "ufw allow NUMBER/udp", fleet: open, ansible: allow, want: "open"},
			{name: "another source", fleet: open + ", source: 10.79.0.0/24", ansible: allow + ", src: 10.79.0.0/24", want: "closed"},
			{name: "allowed by a range", setup: "ufw allow 3990:NUMBER/tcp", fleet: closed, ansible: deny, want: "closed", differs: appends},
			{name: "exception for a source", setup: "ufw deny NUMBER", fleet: open + ", source: 10.78.0.2", ansible: allow + ", src: 10.78.0.2", want: "open", differs: appends},
			{name: "accepted before ufw", setup: "iptables -I INPUT -p tcp --dport NUMBER -j ACCEPT", fleet: closed, ansible: deny, fails: "still accepts", want: "open", differs: onlyUFW},
			{name: "legacy rule", setup: "legacy -p tcp --syn -m multiport --dports 1,NUMBER -j REJECT", fleet: open, ansible: allow, fails: "rule 2 .*iptables-legacy.* blocks", want: "closed", differs: onlyUFW},
			{name: "legacy policy", setup: "iptables-legacy -P INPUT DROP", fleet: open, ansible: allow, fails: "policy .*iptables-legacy.* blocks", want: "closed", differs: onlyUFW},
			{name: "legacy exception", setup: "legacy -p tcp --dport NUMBER -m conntrack --ctstate NEW -j ACCEPT; legacy -j DROP", fleet: open, ansible: allow, want: "open"},
			{name: "legacy ban", setup: "legacy -s 10.79.0.1 -j DROP; legacy -p tcp --dport NUMBER ! --syn -j DROP", fleet: open, ansible: allow, want: "open"},
			{
				name: "ufw on legacy", setup: "ufw disable; nft flush ruleset; for p in iptables ip6tables; do update-alternatives --set $p /usr/sbin/$p-legacy; done; ufw --force enable",
				fleet: open, ansible: allow, want: "open",
			},
		},
	}.run(t)
}
