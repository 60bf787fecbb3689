//go:build lab && linux

package lab_test

import (
	_ "embed"
	"regexp"
	"strings"
	"testing"
	"time"

	"fleet/scripts/lab"
)

//go:embed testdata/probe.py
var probeScript string

// night is a fleet whose last three hosts are the cluster "db". A probe on the admin host
// (desk) requests a page from each, and the test fails if two are ever down together.
type night struct {
	*patches
	db    []*lab.Host
	probe *lab.Proc
}

// hooks are the flags of a cautious operator.
const hooks = " --before /root/drain --after /root/undrain --watch 2s"

func newNight(t *testing.T, hosts, voters int) *night {
	t.Helper()
	n := &night{patches: newPatches(t, hosts, voters, "lab-library", "lab-secure")}
	n.db = n.hosts[hosts-3:]
	n.publish("db", "1.0")
	n.each(n.db, func(h *lab.Host) {
		h.WriteFile("/root/stop-at", stopScript)
		h.Sh("chmod 755 /root/stop-at; touch /srv/serving").OK()
		n.add(h, "lab-db")
		n.desk.Fleet("node", "label", h.Name(), "cluster=db").OK()
	})
	n.desk.WriteFile("/root/drain", "rm -f /srv/serving; echo drain >>/root/log\n")
	n.desk.WriteFile("/root/undrain", "echo undrain $FLEET_PATCH_RESULT >>/root/log; touch /srv/serving\n")
	n.desk.WriteFile("/root/probe.py", probeScript)
	n.probe = n.desk.Start("/usr/bin/python3", "/root/probe.py", n.db[0].Address(), n.db[1].Address(), n.db[2].Address())
	n.probe.WaitLog("down:\n")
	t.Cleanup(func() {
		_, log, _ := strings.Cut(n.probe.Log(), "down:\n")
		if t.Logf("probe:\n%s", log); regexp.MustCompile(`down: \S+ \S`).MatchString(log) {
			t.Error("two members were down together")
		} else if !strings.Contains(log, "down: ") {
			t.Error("the probe never saw a member go down, so it proves nothing")
		}
	})
	return n
}

// add installs packages by hand.
func (p *patches) add(h *lab.Host, packages string) {
	p.t.Helper()
	h.RunIn(lab.Input{Limit: 5 * time.Minute}, "sh", "-c", "apt-get update && NEEDRESTART_SUSPEND=1 apt-get install -y "+packages).OK()
}

// typed runs a shell line on the admin host and checks its exit code.
func (p *patches) typed(code int, line string) lab.Result {
	p.t.Helper()
	r := p.desk.RunIn(lab.Input{Limit: 10 * time.Minute}, "sh", "-c", line)
	p.t.Logf("$ %s\n%s%s", line, r.Stderr, r.Stdout)
	return r.Want(code)
}

// until waits until a shell line on a host prints something.
func (p *patches) until(h *lab.Host, line, expression string) {
	p.t.Helper()
	var r lab.Result
	defer func() { p.t.Logf("$ %s\n%s%s", line, r.Stderr, r.Stdout) }()
	p.lab.Wait(line+" to print "+expression, 5*time.Minute, func() bool {
		time.Sleep(time.Second)
		r = h.Sh(line)
		return regexp.MustCompile(expression).MatchString(r.Stdout + r.Stderr)
	})
}

// window stores the window "night" for the cluster.
func (n *night) window(flags string) {
	n.t.Helper()
	n.typed(0, "fleet window put night --replace --duration 1h --label cluster=db --patch"+flags)
}

// readMail prints the mail that the admin host has received.
const readMail = "cat /root/mail/new/* | /usr/bin/python3 -m quopri -d"

// mailTo starts a mail server on the admin host and creates a notification for it.
func (p *patches) mailTo(flags string) {
	p.t.Helper()
	p.desk.Start("/usr/bin/python3", "-m", "aiosmtpd", "-n", "-l", "0.0.0.0:25", "-c", "aiosmtpd.handlers.Mailbox", "/root/mail")
	p.typed(0, "fleet notify put ops --mail-to ops@example.org --mail-from fleet@example.org --smtp smtp+insecure://"+p.desk.Address()+":25 "+flags)
}

func wantVersion(h *lab.Host, name, version string) {
	h.Run("dpkg-query", "-Wf", "${Version}", name).OK().Has("^" + regexp.QuoteMeta(version) + "$")
}
