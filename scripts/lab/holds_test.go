//go:build lab && linux

package lab_test

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"fleet/scripts/lab"
	"fleet/scripts/upgrade"
)

// balancer asks a separate server whether a host is drained. So it cannot tell by itself that the
// application is dead, and it never retries a request.
const balancer = `defaults
  mode http
  retries 0
  timeout connect 5s
  timeout client 30s
  timeout server 30s
listen db
  bind 127.0.0.1:8080
  option httpchk GET /serving
  default-server check port 5433 inter 300 fall 1 rise 1
`

const drainServer = "[Service]\nExecStart=/usr/bin/python3 -m http.server -d /srv 5433\n[Install]\nWantedBy=multi-user.target\n"

// busyClient logs the status of each request.
const busyClient = `while sleep 0.1; do curl -s -o /dev/null -w '%{http_code}\n' http://127.0.0.1:8080/ >>/root/requests; done`

// TestHoldsBehindHaproxy breaks a member with an update. A release, a reboot and a scan follow, with scripts
// that do not test the host. None of them may return it to service.
func TestHoldsBehindHaproxy(t *testing.T) {
	t.Parallel()
	lab.Require(t, "curl", "/usr/sbin/haproxy")
	n := newNight(t, 4, 1)

	config := balancer
	for _, h := range n.db {
		h.WriteFile("/etc/systemd/system/drained.service", drainServer)
		h.Sh("systemctl enable --now drained").OK()
		config += fmt.Sprintf("  server %s %s:5432\n", h.Name(), h.Address())
	}
	n.desk.WriteFile("/root/haproxy.cfg", config)
	n.desk.WriteFile("/root/drain", "rm -f /srv/serving; sleep 3\n")
	n.desk.Start("/usr/sbin/haproxy", "-db", "-f", "/root/haproxy.cfg")
	n.until(n.desk, "curl -s http://127.0.0.1:8080/", "serving")
	n.desk.Start("sh", "-c", busyClient)
	const scripts = " --before /root/drain --after /root/undrain"

	n.publish("db", "1.1", "/bin/false")
	n.typed(2, "fleet patch install --label cluster=db --canary host2 --yes"+hooks).Has("services that ran before do not run")
	n.typed(0, "fleet state put release --node host2"+scripts+" -- touch /root/released")
	n.typed(2, "fleet reboot host2 --yes"+scripts).Has("lab-db")
	n.typed(2, "fleet reboot host3 --yes --deliver-within 15s"+scripts).Has("waiting for host2: still drained")
	n.typed(2, "fleet patch scan --label cluster=db")
	n.typed(2, "fleet node drain host3").Has("waiting for host2: still drained")
	n.typed(2, "fleet node release host2").Has("still drained: services that ran before do not run")
	n.typed(0, "fleet node show host2").Has(`out of service .*patch command \w+ \(services that ran before.*association release`)
	n.db[0].Sh("test -e /root/released && test ! -e /srv/serving").OK()

	n.publish("db", "1.2")
	n.typed(0, "fleet patch install --label cluster=db --canary host2 --yes"+hooks)
	n.db[0].Sh("test -e /srv/serving").OK()
	if shown := n.typed(0, "fleet node show host2").Stdout; strings.Contains(shown, "out of service") {
		t.Error("host2 is still shown as out of service")
	}

	n.typed(0, "sort /root/requests | uniq -c").Has(`^ *\d{3,} 200\n$`)
}

// The probe fails this test if two members reboot together.
func TestScriptedRebootsTakeTurns(t *testing.T) {
	t.Parallel()
	n := newNight(t, 4, 1)

	const script = "test -e /root/rebooted || { touch /root/rebooted /run/same-boot; exit 194; }; " +
		"until curl -fs localhost:5432/serving; do sleep 1; done; sleep 1"
	n.typed(0, "fleet run --label cluster=db --yes --document AWS-RunShellScript commands='"+script+"'")

	for _, h := range n.db {
		h.Sh("test -e /root/rebooted && test ! -e /run/same-boot").OK()
	}
}

// TestPatchDrainSurvivesUpgrade upgrades a host that an update has left drained on release 0.6.0, and rolls it back.
func TestPatchDrainSurvivesUpgrade(t *testing.T) {
	t.Parallel()
	n := newNight(t, 4, 1)
	h := n.db[0]
	released, err := os.ReadFile(upgrade.Binary(t, "0.6.0"))
	check(t, err)
	h.WriteFile("/root/old", string(released))
	h.Sh("cp /usr/bin/fleet /root/new").OK()

	install := func(binary string) {
		h.Sh("install /root/" + binary + " /usr/bin/fleet && systemctl restart fleet").OK()
		h.WaitReady()
	}
	wantDrained := func() {
		n.typed(2, "fleet patch scan host2").Has("drained")
		n.typed(2, "fleet node drain host3").Has("waiting for host2")
		h.Sh("test ! -e /srv/serving").OK()
	}

	install("old")
	n.desk.WriteFile("/root/health", "test ! -e /root/sick -o $FLEET_PATCH_PHASE = before\n")
	h.WriteFile("/root/sick", "")
	n.publish("db", "1.1")
	n.typed(2, "fleet patch install host2 --yes --health /root/health"+hooks)
	wantDrained()

	install("new")
	n.typed(0, "fleet state put motd --node host2 --before /root/drain --after /root/undrain -- true")
	wantDrained()

	n.typed(0, "fleet state rm motd")
	install("old")
	wantDrained()

	install("new")
	h.Sh("rm /root/sick").OK()
	n.typed(0, "fleet node release host2")
	h.Sh("test -e /srv/serving").OK()
}

// TestDeadMemberIsRepairedWithoutTurn restarts a service through an association while the other member is drained.
// That must wait if the service runs, but not if it is dead.
func TestDeadMemberIsRepairedWithoutTurn(t *testing.T) {
	t.Parallel()
	p := newPatches(t, 2, 1)
	h := p.hosts[0]
	h.WriteFile("/etc/systemd/system/app.service", "[Service]\nExecStartPre=grep -q good /etc/app.conf\nExecStart=sleep 1000\n")
	h.Sh("echo bad >/etc/app.conf; ! systemctl start app").OK()
	p.typed(0, "fleet node label host1,host2 cluster=app && fleet node drain host2")

	const put = "fleet state put app --node host1 --document Fleet-File Path=/etc/app.conf Restart=app"
	p.typed(0, put+" Content=good")
	started := h.Sh("systemctl is-active app && systemctl show -p InvocationID app").OK().Stdout

	p.typed(0, put+" Content=good2 --detach")
	p.until(p.desk, "fleet command show last", "waiting for host2: it is out of service")
	h.Sh("systemctl is-active app && systemctl show -p InvocationID app").Has(started)
}
