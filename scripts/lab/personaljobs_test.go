//go:build lab && linux

package lab_test

import (
	"encoding/json"
	"regexp"
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/scripts/lab"
)

// alice has a personal account, and gets sudo on request. Her jobs must last exactly as long as that
// access, and the audit trail must list everything that sudo has logged. web1 has sudo and Python. web2
// is Debian 13 with sudo-rs, which reads the group database instead of a process's groups, and no Python.
func TestPersonalJobs(t *testing.T) {
	t.Parallel()
	lab.Require(t, "slapd", "ldapwhoami", "openssl", "sudo", "tmux")
	l := newJobsLab(t)

	// Each step builds on the ones before it.
	l.checkSudoEndsOnTime()
	l.checkJobSurvivesUpgrade()
	l.checkRootIsRecorded(t)
	l.checkJobIsKilledAtRevocation()
}

// waitingPackage builds /srv/slow.deb, whose installation lasts until /srv/finish exists.
const waitingPackage = `set -e; mkdir -p /srv/slow/DEBIAN; cd /srv
printf 'Package: slow\nVersion: 1\nArchitecture: all\nMaintainer: lab\nDescription: slow\n' >slow/DEBIAN/control
printf '#!/bin/sh\ntouch /srv/started\nuntil [ -e /srv/finish ]; do sleep 0.1; done\n' >slow/DEBIAN/postinst
chmod 755 slow/DEBIAN slow/DEBIAN/postinst
dpkg-deb --build slow slow.deb`

const startLogind = "systemctl unmask systemd-logind && systemctl start dbus systemd-logind"

// installJob waits for /srv/disconnected, and then installs the package. sudo logs its session's ID.
const installJob = `until [ -e /srv/disconnected ]; do sleep 0.1; done
sudo -n true "$FLEET_SESSION"
sudo -n dpkg -i /srv/slow.deb`

func newJobsLab(t *testing.T) *accountsLab {
	l := &accountsLab{Lab: lab.New(t, lab.Options{
		Hosts:   3,
		Names:   []string{"ctl", "web1", "web2"},
		Roots:   map[string]string{"web2": lab.Bed(t, "trixie")},
		Systemd: true,
		Disk:    256 << 20,
	})}
	l.ctl = l.Hosts()[0]
	l.web = l.Hosts()[1:]
	l.ctl.Fleet("init", "--name", "acme", "--root-key", lab.RootKey).OK()
	l.ctl.Fleet("activation", "create", "--limit", "2", "--label", "role=web", "--token-file", lab.Token).OK()

	l.web[1].Sh(`apt-get -qy install sudo-rs tmux && ln -sf "$(command -v sudo-rs)" /usr/bin/sudo && sudo --version 2>&1`).OK().Has(`sudo-rs`)
	for _, h := range l.web {
		h.Sh("mkdir -p /etc/sudoers.d && echo '%sudo ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/group && chmod 440 /etc/sudoers.d/group").OK()
		h.Sh(startLogind).OK()
		h.Sh(waitingPackage).OK()
		h.WriteFile("/srv/job.sh", installJob)
		h.Sh("chmod 644 /srv/job.sh").OK()
		l.ctl.CopyTo(h, lab.Token)
		h.Fleet("join", "--token-file", lab.Token).OK()
	}

	l.ctl.Sh(`set -e; cd /srv
		fleet operator add ann --role viewer --new ann.credential
		fleet role put admins --may StartSession --account +personal --group sudo --label role=web --approver ann --approvals 1
		fleet role put devs --may StartSession --account +personal --label role=web`).OK()
	l.logIn(t, "alice")
	return l
}

// approveSudo gives alice sudo for a time, with the credential /srv/NAME. It returns the request's ID.
func (l *accountsLab) approveSudo(name, duration string) string {
	request := l.as("alice", "fleet access request admins --until "+duration+" --reason repair --new "+name+" --detach").OK()
	id := strings.TrimSpace(request.Stdout)
	l.ctl.Fleet("approve", id, "--yes", "--credential", "/srv/ann.credential").OK()
	l.Wait("the approved access", time.Minute, func() bool { return l.as("alice", "fleet whoami --credential "+name).Code == 0 })
	return id
}

// startInstallJob starts installJob in a detached tmux, and lets it use sudo once the session has ended.
func (l *accountsLab) startInstallJob(h *lab.Host) {
	h.Sh("rm -f /srv/disconnected /srv/started /srv/finish").OK()
	l.as("alice", "fleet exec --credential hour "+h.Name()+" -- tmux -L sudo new-session -d sh /srv/job.sh").OK()
	l.Wait("the session to end", time.Minute, func() bool { return h.Sh("pgrep -x fleet-login").Code != 0 })

	h.Sh("touch /srv/disconnected").OK()
	l.Wait("dpkg to start on "+h.Name(), 30*time.Second, func() bool { return h.HasFile("/srv/started") })
}

// Approved sudo expires on web1 beside an ordinary session, and on web2 while the agent is stopped.
func (l *accountsLab) checkSudoEndsOnTime() {
	l.approveSudo("short", "25s")
	for _, h := range l.web {
		l.as("alice", "fleet exec --credential short "+h.Name()+" -- sh -c 'setsid sudo -n sleep 902 >/dev/null 2>&1 </dev/null &'").OK()
		l.Wait("the job under sudo", time.Minute, func() bool { return h.Sh("pgrep -U root -fx 'sleep 902'").Code == 0 })
		l.as("alice", "fleet exec "+h.Name()+" -- tmux new-session -d sleep 903").OK()
	}

	// "set -m" gives the job a process group, as a shell on a terminal does. The daemon must survive.
	for _, h := range l.web {
		h.WriteFile("/srv/root.sh", "set -m; nohup sleep 905 & set +m; setsid sleep 906 &")
		l.as("alice", "fleet exec --credential short "+h.Name()+" -- sh -c 'sudo -n bash /srv/root.sh >/dev/null 2>&1 </dev/null'").OK()
	}
	l.web[1].Sh("systemctl stop fleet").OK()
	terminal := l.ctl.Terminal()
	defer terminal.Close()
	terminal.Type("XDG_CONFIG_HOME=/srv/alice fleet shell web1")
	terminal.Wait(`alice@web1`, time.Minute)

	for _, h := range l.web {
		l.Wait("sudo to end on "+h.Name(), time.Minute, func() bool { return h.Sh("id -Gn alice; pgrep -fx 'sleep 90[25]'").Stdout == "alice\n" })
		h.Sh("pkill -U root -fx 'sleep 906'").OK()
		h.Sh("pgrep -U alice -fx 'sleep 903' && pkill -U alice -fx 'sleep 903'").OK()
	}
	terminal.Type("echo still-$((1+1))")
	terminal.Wait(`(?s)killing your processes that depend on the group sudo.*still-2`, time.Minute)
	terminal.Type("exit")

	l.web[1].Sh("systemctl start fleet").OK()
	l.web[1].WaitReady()
	l.as("alice", "fleet exec web2 -- true").OK().Has(`group sudo were killed \(sleep, sudo\): your access expired`)
}

func (l *accountsLab) checkJobSurvivesUpgrade() {
	l.approveSudo("hour", "1h")
	for _, h := range l.web {
		l.startInstallJob(h)
	}

	// The additional byte makes it another binary.
	l.ctl.Sh(`set -e; cp "$(command -v fleet)" /srv/next; echo >>/srv/next
		fleet upgrade --file /srv/next --exclude ctl --yes`).OK()

	for _, h := range l.web {
		h.Sh("pgrep -x dpkg && touch /srv/finish").OK()
		l.Wait("dpkg to finish on "+h.Name(), time.Minute, func() bool {
			return h.Sh("dpkg-query -Wf '${db:Status-Status}' slow").Stdout == "installed"
		})
	}
}

// An ordinary session overlaps an approved one, and uses sudo through its tmux. sudo-rs also lets it do so directly.
func (l *accountsLab) checkRootIsRecorded(t *testing.T) {
	for _, h := range l.web {
		approved := l.ctl.Start("fleet", "exec", "--credential", "/srv/hour", h.Name(), "--",
			"sh", "-c", `sudo -n true $FLEET_SESSION && tmux -L shared new-session -d sleep 904 && echo open$?; sleep 900`)
		approved.WaitLog(`open0`)
		l.as("alice", "fleet exec "+h.Name()+` -- sh -c 'sudo -n true $FLEET_SESSION; tmux -L shared run-shell "sudo -n true $FLEET_SESSION"'`).OK()
		approved.Stop()
	}

	loggedSession := regexp.MustCompile(`COMMAND=\S*true ([0-9a-f-]{36})`)
	for _, h := range l.web {
		sudoLog := h.Sh("journalctl --sync; journalctl -o cat -t sudo -t sudo-rs | grep 'COMMAND=.*true'").OK().Stdout
		listed := l.ctl.Fleet("audit", "ls", "--user", "root", "--host", h.Name(), "--since", "1h", "-o", "json").OK().Stdout
		t.Logf("sudo's log on %s:\n%s", h.Name(), sudoLog)

		// The job, the approved session and the ordinary one have each used sudo.
		used := map[string]bool{}
		for _, match := range loggedSession.FindAllStringSubmatch(sudoLog, -1) {
			used[match[1]] = true
		}
		if len(used) != 3 {
			t.Errorf("sudo on %s logged the sessions %v, want three", h.Name(), used)
		}

		approvedAsRoot := map[string]bool{}
		for line := range strings.Lines(listed) {
			var r fleet.AuditRecord
			testcheck.NoError(t, json.Unmarshal([]byte(line), &r))
			if r.Detail[fleet.DetailApprovedBy] == "ann" {
				approvedAsRoot[r.Target] = true
				t.Logf("fleet: %s %s jobs=%s", r.Action, r.Target, r.Detail[fleet.DetailJobs])
			}
		}
		for session := range used {
			if !approvedAsRoot[session] {
				t.Errorf("session %s used sudo on %s, but the search for root does not list it with its approval", session, h.Name())
			}
		}
	}
}

// alice is revoked while dpkg runs on both hosts, and while the agent of web2 is stopped.
func (l *accountsLab) checkJobIsKilledAtRevocation() {
	for _, h := range l.web {
		l.startInstallJob(h)
		h.Sh("loginctl enable-linger alice").OK()
	}
	l.web[1].Sh("systemctl stop fleet").OK()

	l.ctl.Fleet("revoke", "alice@corp", "--yes").OK()
	l.web[1].Sh("systemctl start fleet").OK()

	for _, h := range l.web {
		l.awaitLocked(h, "alice")
		h.Sh("pgrep -r R,S,D,T 'dpkg|postinst|sudo'").Want(1)
		l.Wait("systemd to forget alice on "+h.Name(), time.Minute, func() bool {
			return h.Sh("ls /var/lib/systemd/linger; systemctl --failed --no-legend 'user@*'").Stdout == ""
		})
	}
}
