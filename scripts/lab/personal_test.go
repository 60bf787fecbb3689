//go:build lab && linux

package lab_test

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"fleet/node/lib/testcheck"
	"fleet/scripts/lab"
)

// accountsLab is a fleet whose people log in through slapd, and get their own accounts on three web
// hosts. alice has sudo there; bob and posix have no groups.
type accountsLab struct {
	*lab.Lab
	ctl *lab.Host // the voter, which also runs slapd, the console and the clients
	web []*lab.Host
}

func TestPersonalAccounts(t *testing.T) {
	t.Parallel()
	lab.Require(t, "slapd", "ldapwhoami", "openssl", "sudo", "ssh", "sshd")
	l := newAccountsLab(t)

	// Each step builds on the ones before it.
	l.checkSameAccountEverywhere()
	l.checkSSHAndCopies()
	l.checkLockAfterLastJob()
	l.checkConflicts()
	l.checkInterruptedCreation()
	l.checkRoleLosesGroup()
	l.checkRevocationWhileOff()
	l.checkHostLeaves()
	l.as("posix", "fleet logout").OK().Has(`kills any tmux and nohup jobs that you left running as posix`)
}

func newAccountsLab(t *testing.T) *accountsLab {
	l := &accountsLab{Lab: lab.New(t, lab.Options{Hosts: 4, Names: []string{"ctl", "web1", "web2", "web3"}})}
	l.ctl = l.Hosts()[0]
	l.web = l.Hosts()[1:]
	l.Found(1)
	for _, h := range l.web {
		h.WriteFile("/etc/sudoers.d/group", "%sudo ALL=(ALL) NOPASSWD: ALL\n")
		l.ctl.Fleet("node", "label", h.Name(), "role=web").OK()
	}

	l.ctl.Sh(`set -e
		fleet role put admins --may StartSession --account +personal --group sudo --label role=web
		fleet role put devs --may StartSession --account +personal --label role=web`).OK()
	l.logIn(t, "alice", "bob", "posix")
	return l
}

// logIn starts slapd and the console, and logs people in. All get the role devs, and alice also admins.
func (l *accountsLab) logIn(t *testing.T, people ...string) {
	slapd, err := os.ReadFile("../sso/slapd.sh")
	testcheck.NoError(t, err)
	l.ctl.WriteFile("/srv/slapd.sh", string(slapd))
	l.ctl.Sh(`set -e; cd /srv
		openssl req -x509 -days 1 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -subj /CN=localhost \
			-addext subjectAltName=DNS:localhost,IP:127.0.0.1 -keyout server.key -out server.pem
		cp server.pem ca.pem
		openssl rand -hex 12 >password`).OK()
	l.ctl.Start("bash", "/srv/slapd.sh", "/srv")
	l.Wait("slapd", time.Minute, func() bool { return l.ctl.HasFile("/srv/slapd.ready") })

	l.ctl.Sh(`set -e; cd /srv
		fleet role put logins --may CreateLease
		fleet operator add portal --role logins,admins,devs --new portal.credential
		fleet sso put corp --ldap ldaps://127.0.0.1:13636 --base-dn dc=example,dc=org --ca ca.pem \
			--console portal --console-url https://localhost:8443 --console-ca ca.pem \
			--group frontend=admins --group frontend=devs --group db-team=devs --group unix=devs`).OK()
	l.ctl.Start("fleet", "console", "--listen", "127.0.0.1:8443", "--on-voter", "--credential", "/srv/portal.credential",
		"--tls-cert", "/srv/server.pem", "--tls-key", "/srv/server.key").WaitLog(`https://localhost:8443`)
	for _, person := range people {
		l.as(person, "fleet login --sso --user "+person+" --password-stdin </srv/password").OK()
	}
}

// as runs a script with a person's credentials.
func (l *accountsLab) as(person, script string) lab.Result {
	return l.ctl.Sh("set -e; cd /srv; export XDG_CONFIG_HOME=/srv/" + person + "\n" + script)
}

// hold opens a session that stays open, and has a detached process.
func (l *accountsLab) hold(person string, h *lab.Host) *lab.Proc {
	session := l.ctl.Start("env", "XDG_CONFIG_HOME=/srv/"+person,
		"fleet", "exec", h.Name(), "--", "sh", "-c", "setsid sleep 901 >/dev/null 2>&1 & echo open$?; sleep 900")
	session.WaitLog(`open0`)
	return session
}

// awaitLocked waits until an account has expired, and has neither groups nor processes.
func (l *accountsLab) awaitLocked(h *lab.Host, account string) {
	script := fmt.Sprintf(`getent shadow %[1]s | cut -d: -f8; id -Gn %[1]s; pgrep -r R,S,D,T -U %[1]s`, account)
	l.Wait(account+" to be locked on "+h.Name(), time.Minute, func() bool { return h.Sh(script).Stdout == "1\n"+account+"\n" })
}

func (l *accountsLab) checkSameAccountEverywhere() {
	for person, groups := range map[string]string{"alice": "alice sudo", "bob": "bob"} {
		uid := strings.TrimSpace(l.as(person, "fleet exec web1 -- id -u").OK().Stdout)
		for _, h := range l.web {
			l.as(person, "fleet exec "+h.Name()+" -- sh -c 'id -u; id -Gn; touch ~/notes'").OK().Has(uid + `\n` + groups + `\n`)
		}
		l.as(person, "fleet whoami").OK().Has(person + ` \(UID ` + uid)
	}

	l.as("alice", "fleet exec alice@web1 -- sudo -n id -un").OK().Has(`root\n`)
	l.as("bob", "fleet exec web1 -- sudo -n true").Want(1)
	l.as("bob", "fleet exec root@web1 -- true").Has(`only as \+personal`)
	l.as("bob", "fleet exec alice@web1 -- true").Has(`only as \+personal`)

	l.ctl.Fleet("session", "ls", "--user", "bob").OK().Has(`bob@corp`)
	l.ctl.Fleet("session", "ls", "--user", "root").OK().Has(`personal accounts that could use sudo are not listed`)
	l.ctl.Fleet("access", "who", "web1", "--account", "root").OK().Has(`alice@corp.*groups sudo`)
	l.ctl.Sh("fleet export /srv/config && grep -r -A1 Groups /srv/config/roles && fleet diff /srv/config").OK().Has(`sudo`)
}

func (l *accountsLab) checkSSHAndCopies() {
	l.as("bob", "fleet ssh-config >ssh.conf; ssh -F ssh.conf web1.acme id -un").OK().Has(`bob\n`)
	l.as("bob", `mkdir site; head -c 5000000 /dev/urandom >site/data
		fleet cp site 'web*:/home/bob/'
		fleet cp 'web*:/home/bob/site/data' back
		cmp site/data back/web3/data`).OK()
	l.web[1].Sh("stat -c %U /home/bob/site/data").OK().Has(`bob\n`)
	l.as("bob", "fleet cp site web1:/home/bob/").OK().Has(`unchanged`)
	l.as("bob", "fleet cp --delete --dry-run site/ web1:/home/bob/").OK().Has(`notes`)
	l.as("bob", "fleet cp site web1:/etc/").Want(2).Has(`permission denied`)
	l.as("bob", "fleet cp web1:/etc/shadow back").Want(2).Has(`permission denied`)
	l.as("bob", "fleet cp --as-root site web1:/etc/").Want(4)
}

func (l *accountsLab) checkLockAfterLastJob() {
	const ssh = "ssh -i /home/bob/.ssh/id_ed25519 -o BatchMode=yes -o StrictHostKeyChecking=no bob@127.0.0.1 true"
	h := l.web[0]
	h.Sh("mkdir -p /etc/ssh /run/sshd && ssh-keygen -A && /usr/sbin/sshd -f /dev/null -o UsePAM=yes").OK()

	session := l.hold("bob", h)
	l.as("bob", `fleet exec web1 -- sh -c 'ssh-keygen -t ed25519 -N "" -f ~/.ssh/id_ed25519 && cp ~/.ssh/*.pub ~/.ssh/authorized_keys'`).OK()
	h.Sh(ssh).OK()

	// The detached process keeps the account usable.
	session.Stop()
	h.Sh(ssh).OK()

	h.Sh("pkill -U bob -f 'sleep 901'").OK()
	l.Wait("the SSH key to stop working", time.Minute, func() bool { return h.Sh(ssh).Code != 0 })
	h.Sh(ssh).Has(`expired`)
}

func (l *accountsLab) checkConflicts() {
	h := l.web[0]
	h.Sh("useradd -m -G adm posix && sha256sum /etc/passwd /etc/shadow /etc/group >/root/sums").OK()
	l.as("posix", "fleet exec web1 -- true").Want(255).Has(`already has an account posix.*rename or remove it`)
	h.Sh("sha256sum -c /root/sums").OK()

	h.Sh("userdel posix").OK()
	l.as("posix", "fleet exec web1 -- true").Want(255).Has(`/home/posix already exists`)
	h.Sh("mv /home/posix /home/former").OK()
	l.as("posix", "fleet exec web1 -- true").OK()
	l.awaitLocked(h, "posix")

	// This is what a host has if a restored fleet gives the name to a second person.
	h.Sh(`sed -i -E '/^posix:/s/-[0-9a-f]{32}:/-` + strings.Repeat("0", 32) + `:/' /etc/passwd`).OK()
	l.as("posix", "fleet exec web1 -- true").Want(255).Has(`belongs to another person`)
}

func (l *accountsLab) checkInterruptedCreation() {
	h := l.web[1]
	uid := strings.TrimSpace(l.web[0].Sh("id -u posix").OK().Stdout)
	for _, leaveHalfDone := range []string{
		"groupadd -g " + uid + " posix",
		"rm -r /home/posix && sed -i /^posix:/d /etc/shadow",
		"rm -r /home/posix && mkdir -m 0 /home/posix",
	} {
		h.Sh(leaveHalfDone).OK()
		l.as("posix", "fleet exec web2 -- touch /home/posix/notes").OK()
		l.awaitLocked(h, "posix")
	}
}

func (l *accountsLab) checkRoleLosesGroup() {
	const putDevs = "fleet role put devs --may StartSession --account +personal --label role=web --replace"
	l.ctl.Sh(putDevs + " --group missing").OK()
	l.as("bob", "fleet exec web1 -- true").Want(255).Has(`names the group missing`)

	l.ctl.Sh(putDevs + " --group adm").OK()
	session := l.hold("bob", l.web[1])
	l.ctl.Sh(putDevs).OK()
	session.WaitLog(`no longer give the group "adm"`)
	l.awaitLocked(l.web[1], "bob")
}

func (l *accountsLab) checkRevocationWhileOff() {
	off := l.web[2]
	l.hold("alice", l.web[0])
	l.hold("alice", l.web[1]).Stop()
	l.hold("alice", off)
	off.PowerOff()
	l.ctl.Fleet("revoke", "alice@corp", "--yes").OK()

	// The host needs no voter to lock the account.
	l.Isolate(off)
	off.Boot()
	off.Sh("id -Gn alice").OK().Has(`sudo`)
	off.StartAgent()
	for _, h := range l.web {
		l.awaitLocked(h, "alice")
		h.Sh("test -f /home/alice/notes").OK()
	}
	l.Heal()
	l.as("alice", "fleet exec web1 -- true").Has(`revoked`)
}

func (l *accountsLab) checkHostLeaves() {
	l.hold("bob", l.web[0]).Stop()
	l.hold("bob", l.web[0])
	l.ctl.Fleet("node", "rm", "web1", "--yes").OK()
	l.awaitLocked(l.web[0], "bob")
}

// earlyJob simulates an @reboot job. It records maya's groups before any ordinary service starts.
const earlyJob = `[Unit]
DefaultDependencies=no
After=sysinit.target
Before=basic.target
[Service]
Type=oneshot
ExecStart=/bin/sh -c 'id -Gn maya >/root/groups'
[Install]
WantedBy=basic.target
`

func TestPersonalAccountAtBoot(t *testing.T) {
	t.Parallel()
	l := lab.New(t, lab.Options{Hosts: 1, Systemd: true})
	h := l.Hosts()[0]
	h.Fleet("init", "--name", "acme", "--root-key", lab.RootKey).OK()
	h.Fleet("role", "put", "admins", "--may", "StartSession", "--account", "+personal", "--group", "sudo").OK()
	h.Fleet("operator", "add", "maya", "--role", "admins", "--new", "/root/maya").OK()
	h.WriteFile("/etc/systemd/system/early.service", earlyJob)
	h.Sh("systemctl enable early").OK()

	h.Start("fleet", "exec", "--credential", "/root/maya", h.Name(), "--", "sh", "-c", "id -Gn; sleep 900").WaitLog("maya sudo")

	// systemd can load the unit, and start sysinit.target again, while the session is open.
	h.Sh("systemctl daemon-reload && systemd-run --wait true && id -Gn maya").OK().Has("maya sudo")

	// logind would start her service manager at boot, which fails for a locked account.
	h.Sh(startLogind + " && loginctl enable-linger maya").OK()

	h.PowerOff()
	h.Boot()
	l.Wait("the agent to remove the unit", time.Minute, func() bool {
		return !h.HasFile("/etc/systemd/system/fleet-lock-maya.service")
	})
	h.Sh("cat /root/groups").OK().Has(`^maya\n$`)
	h.Sh("systemctl list-units --all --no-legend 'user@2*'; ls /var/lib/systemd/linger").OK().Has(`^$`)

	// Jobs survive a stop of the agent, but not its removal.
	h.WaitReady()
	h.Fleet("exec", "--credential", "/root/maya", h.Name(), "--", "sh", "-c", "setsid sleep 901 >/dev/null 2>&1 &").OK()
	h.Fleet("uninstall", "--force", "--yes").OK().Has(`kills the sessions and background jobs of maya`)
	h.Sh("id -Gn maya; pgrep -r R,S,D,T -U maya").Has(`^maya\n$`)
}
