//go:build lab && linux

package lab_test

import (
	"regexp"
	"strings"
	"testing"

	"fleet/scripts/lab"
)

// stateLab is a fleet with the voters host1 to host3 and the web hosts host4 to host6.
type stateLab struct{ *patches }

// TestState follows associations through a host's life, with real apt, systemd and nftables.
func TestState(t *testing.T) {
	t.Parallel()
	lab.Require(t, "nft")
	s := stateLab{newPatches(t, 6, 3)}
	s.bootstrap()
	s.badChange()
	s.ownPort()
	s.cutOff()
}

// show runs and logs a command that may follow a whole rollout.
func (s stateLab) show(args ...string) lab.Result {
	s.t.Helper()
	r := s.desk.RunIn(lab.Input{Limit: windowLimit}, append([]string{"fleet"}, args...)...)
	s.t.Logf("$ fleet %s\n%s%s", strings.Join(args, " "), r.Stderr, r.Stdout)
	return r
}

// await waits until the output of a command matches.
func (s stateLab) await(expression string, args ...string) {
	s.t.Helper()
	defer s.show(args...) // also after a timeout
	s.lab.Wait(expression, windowLimit, func() bool { return regexp.MustCompile(expression).MatchString(s.desk.Fleet(args...).Stdout) })
}

func (s stateLab) awaitService(h *lab.Host) {
	s.t.Helper()
	s.lab.Wait("the service on "+h.Name(), windowLimit, func() bool { return h.Run("systemctl", "is-active", "-q", "lab-daemon").Code == 0 })
}

func (s stateLab) awaitConfig(h *lab.Host, line string) {
	s.t.Helper()
	s.lab.Wait(line+" on "+h.Name(), windowLimit, func() bool { return h.Run("grep", "-qx", line, "/etc/lab-web.conf").Code == 0 })
}

func (s stateLab) putConfig() {
	s.t.Helper()
	s.show("state", "put", "20-config", "--label", "role=web", "--document", "Fleet-File", "Path=/etc/lab-web.conf", "Content=port {{ssm:/web/port}}").OK()
}

// bootstrap declares the state before any host matches, and then joins a host with the label.
func (s stateLab) bootstrap() {
	s.desk.Fleet("param", "put", "/web/port", "8080").OK()
	s.show("state", "put", "10-package", "--label", "role=web", "--document", "Fleet-Package", "Name=lab-daemon").OK()
	s.putConfig()
	s.show("state", "put", "30-service", "--label", "role=web", "--schedule", "rate(1 minute)", "--document", "Fleet-Service", "Name=lab-daemon", "State=running").OK()

	fresh := s.hosts[5]
	fresh.Fleet("leave", "--yes").OK()
	s.hosts[0].Fleet("activation", "create", "--label", "role=web", "--token-file", "/root/web.token").OK()
	s.hosts[0].CopyTo(fresh, "/root/web.token")
	fresh.Fleet("join", "--token-file", "/root/web.token").OK()
	s.desk.Fleet("node", "label", "host[4-5]", "role=web").OK()
	for _, h := range s.hosts[3:] {
		s.awaitService(h)
		s.awaitConfig(h, "port 8080")
	}
	s.await(`(?s)10-package +0 in sync, 3 corrected, 0 failed, 0 unknown.*20-config +0 in sync, 3 corrected`, "state", "ls")
	s.hosts[0].Sh("! test -e /etc/lab-web.conf && ! dpkg -s lab-daemon").OK()

	s.desk.Fleet("param", "put", "/web/port", "9090").OK()
	for _, h := range s.hosts[3:] {
		s.awaitConfig(h, "port 9090")
	}
	s.await(`\A[^\n]*\n[^\n]*Success +yes +3 succeeded`, "state", "history", "20-config")
}

// badChange fails on the canary, and reaches no other host.
func (s stateLab) badChange() {
	const script = "touch /root/bad; echo broken >/etc/lab-web.conf; exit 1"
	s.show("state", "put", "20-config", "--label", "role=web", "--replace", "--", script).Want(2)
	for i, h := range s.hosts[3:] {
		if ran := h.HasFile("/root/bad"); ran != (i == 0) {
			s.t.Errorf("%s ran the bad change: %t", h.Name(), ran)
		}
	}
	s.awaitConfig(s.hosts[3], "port 9090") // the canary returns to the active version
	s.putConfig()
}

// ownPort closes fleet's port, which the canary rolls back.
func (s stateLab) ownPort() {
	s.show("state", "put", "lockout", "--label", "role=web", "--document", "Fleet-Port", "Port=7790", "State=closed").Want(2)
	s.show("state", "history", "lockout", "host4").Has(`rolled back`)
	for _, h := range s.hosts[3:] {
		s.desk.Run("bash", "-c", "exec 3<>/dev/tcp/"+h.Name()+"/7790").OK()
	}
	s.desk.Fleet("state", "rm", "lockout").OK()
}

// cutOff stops the service on a connected host, an isolated one, and an isolated one that reboots.
func (s stateLab) cutOff() {
	// Wait for a successful run, because only later changes count as corrections. The first run
	// can fail if it starts before the package is installed.
	s.await(`30-service +\d in sync, \d corrected, 0 failed, 0 unknown`, "state", "ls")
	s.lab.Isolate(s.hosts[4])
	s.lab.Isolate(s.hosts[5])
	for _, h := range s.hosts[3:5] {
		h.Run("systemctl", "disable", "--now", "lab-daemon").OK()
	}
	// Only disable the service, and let the reboot stop it. If it were stopped now, it could be
	// corrected twice: before and after the reboot.
	s.hosts[5].Run("systemctl", "disable", "lab-daemon").OK()
	s.hosts[5].Restart()
	for _, h := range s.hosts[3:] {
		s.awaitService(h)
	}
	s.await(`30-service +\d in sync, \d corrected, 0 failed, 2 unknown`, "state", "ls")
	s.lab.Heal()
	s.await(`^node,n\nhost4,1\nhost5,1\nhost6,1\n$`, "query", "-o", "csv", "SELECT node, corrections AS n FROM association WHERE name = '30-service' ORDER BY 1")
	s.await(`30-service +\d in sync, \d corrected, 0 failed, 0 unknown`, "state", "ls")
}
