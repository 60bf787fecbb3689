//go:build lab && linux

package lab_test

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"fleet/scripts/lab"
)

// slowPackage builds a package whose installation blocks until /root/go exists.
const slowPackage = `set -e; cd /root; mkdir -p slow/DEBIAN; chmod 755 slow/DEBIAN
printf 'Package: slow\nVersion: 1\nArchitecture: all\nMaintainer: lab <lab@example.com>\nDescription: test\n' >slow/DEBIAN/control
printf '#!/bin/sh\ntouch /root/$1.started\nuntil [ -e /root/go ]; do sleep 0.1; done\ntouch /root/$1.done\n' >job
chmod 755 job; cp job slow/DEBIAN/postinst; dpkg-deb -b slow`

// TestDetachedWork starts dpkg in tmux and two background jobs from a recorded shell. They
// finish after an interruption, and are killed by "session kill" and by revocation.
func TestDetachedWork(t *testing.T) {
	t.Parallel()
	lab.Require(t, "tmux", "dpkg-deb")
	for _, logind := range []bool{false, true} {
		t.Run(fmt.Sprint("logind=", logind), func(t *testing.T) {
			t.Parallel()
			detachedWork(t, logind)
		})
	}
}

func detachedWork(t *testing.T, logind bool) {
	l := lab.New(t, lab.Options{Hosts: 4, Systemd: true, Disk: 256 << 20})
	h := l.Hosts()
	first, far := h[0], h[3]
	scope := `/fleet-commands-\w+\.scope`
	if logind {
		if far.Sh("grep -q pam_systemd /etc/pam.d/common-session").Code != 0 {
			t.Skip("requires pam_systemd (Debian: apt-get install libpam-systemd)")
		}
		far.Sh("systemctl unmask systemd-logind && systemctl start dbus systemd-logind").OK()
		scope = `/session-\w+\.scope`
	}
	auditor := regexp.MustCompile(`age1\w+`).FindString(first.Fleet("backup", "keygen", "/root/auditor.key").OK().Stdout)
	far.WriteFile("/etc/fleet/fleet.yaml", "sessions:\n  auditors: "+auditor+"\n  recording: required\n")
	far.Sh(slowPackage).OK()
	installServices(l)
	first.Fleet("quorum", "add", "--root-key", lab.RootKey, "--yes", h[1].Name(), h[2].Name()).OK()

	var term *lab.Terminal
	var operator, id string
	kill := func() { first.Fleet("command", "cancel", "--detach", id).OK() }
	revoke := func() { first.Fleet("operator", "rm", operator, "--yes").OK() }
	whileDown := func(do func()) func(*testing.T) {
		return func(*testing.T) {
			far.Kill()
			far.Sh("systemctl stop fleet").OK()
			do()
			far.Sh("systemctl start fleet").OK()
		}
	}
	for n, test := range []struct {
		name   string
		killed bool
		do     func(*testing.T)
	}{
		{"agent restart", false, func(*testing.T) { far.Sh("systemctl restart fleet").OK() }},
		{"agent crash", false, func(*testing.T) { far.Kill() }},
		{"session kill", true, func(*testing.T) { first.Fleet("session", "kill", id).OK() }},
		{"revocation", true, func(*testing.T) { revoke() }},
		{"kill while the agent is down", true, whileDown(kill)},
		{"revocation while the agent is down", true, whileDown(revoke)},
		{"lost quorum", false, func(t *testing.T) {
			l.Isolate(h[1])
			l.Isolate(h[2])
			defer l.Heal()
			term.Type(`clear; while sleep 1; do printf '\r'; done`) // a silent session has nothing to record
			screen := term.Wait(`shell exited \d+`, 3*time.Minute)
			t.Log(screen)
			if strings.Count(screen, "record") != 1 || strings.Contains(screen, "error:") || len(strings.Join(strings.Fields(screen), " ")) > 200 {
				t.Error("want one short line about the recording")
			}
		}},
		{"fleet leave", false, func(*testing.T) { waitUntil(l, far, "fleet leave --yes --force") }},
	} {
		t.Run(test.name, func(t *testing.T) {
			l.In(t)
			const idle = `! pgrep -f '/root/jo[b]|slow\.(postins[t]|de[b])'`
			far.Sh("touch /root/go").OK()
			waitUntil(l, far, idle)
			far.Sh("dpkg --purge slow && rm -f /root/go /root/*.started /root/*.done").OK()
			operator = fmt.Sprint("operator", n)
			first.Fleet("operator", "add", operator, "--new", "/root/"+operator, "--may", "StartSession").OK()
			term = first.Terminal()
			defer term.Close()
			term.Type("fleet shell --credential /root/" + operator + " " + far.Name() + "; echo shell exited $?")
			term.Wait(far.Name()+`:~# ?$`, time.Minute)
			term.Type("nohup /root/job nohup & (setsid env -i /root/job bare >/dev/null 2>&1 &); tmux new-session -d 'dpkg -i slow.deb'")
			waitUntil(l, far, "cd /root && ls nohup.started bare.started configure.started")
			far.Sh("cat /proc/$(pgrep -f 'job nohu[p]' -o)/cgroup").OK().Has(scope)
			id = sessions(first)[0].CommandId

			test.do(t)
			term.Wait(`shell exited \d+`, time.Minute)
			l.Wait("the session's result", 3*time.Minute, func() bool {
				return regexp.MustCompile(`(?m)^status +(Success|Failed|Cancelled)`).MatchString(first.Fleet("command", "show", id).Stdout)
			})
			if test.killed {
				waitUntil(l, far, idle)
				return
			}
			time.Sleep(2 * time.Second) // allow for the revocation check that follows the host's result report
			far.Sh("touch /root/go").OK()
			waitUntil(l, far, "ls /root/nohup.done /root/bare.done && dpkg -s slow | grep -x 'Status: install ok installed'")
		})
	}
}

// TestKillWhileCutOff kills sessions that have already ended normally on a host that
// could not report it.
func TestKillWhileCutOff(t *testing.T) {
	t.Parallel()
	l := lab.New(t, lab.Options{Hosts: 3})
	l.Found(1)
	first, laptop, far := l.Hosts()[0], l.Hosts()[1], l.Hosts()[2]
	ids, clients := map[string]string{}, []*lab.Proc{}
	for _, name := range []string{"killed", "revoked", "spared"} {
		first.Fleet("operator", "add", name, "--new", "/root/"+name, "--may", "StartSession").OK()
		first.CopyTo(laptop, "/root/"+name)
		client := laptop.Start("fleet", "exec", far.Name(), "--credential", "/root/"+name, "--", "sh", "-c",
			"setsid sh -c 'sleep 600; :' job-"+name+" >/dev/null 2>&1 & echo started; until [ -e /root/go ]; do sleep .1; done")
		client.WaitLog(`started`)
		ids[name], clients = sessions(first)[0].CommandId, append(clients, client)
	}
	l.Cut(first, far)
	far.Sh("touch /root/go").OK()
	for _, client := range clients {
		l.Wait("the client to exit", time.Minute, func() bool { return !client.Running() })
	}
	time.Sleep(6 * time.Second) // the host gives up asking the voter and finishes the sessions
	first.Fleet("command", "cancel", "--detach", ids["killed"]).OK()
	first.Fleet("operator", "rm", "revoked", "--yes").OK()
	far.Sh("pgrep -f 'job-kille[d]' && pgrep -f 'job-revoke[d]'").OK()
	l.Heal()
	waitUntil(l, far, "! pgrep -f 'job-(kille[d]|revoke[d])'")
	waitUntil(l, first, "fleet command show "+ids["spared"]+" | grep -E '^status +Success'")
	time.Sleep(2 * time.Second) // allow for the revocation check that follows the host's result report
	far.Sh("pgrep -f 'job-spare[d]'").OK()
}
