//go:build lab && linux

package lab_test

import (
	"path"
	"strings"
	"testing"

	"fleet/scripts/lab"
)

// shopLab runs the folder of the manual's example on two balancers and four application hosts, which
// have no cluster label. Clients keep both balancers busy.
type shopLab struct {
	*patches // for its methods typed and until
}

func newShopLab(t *testing.T) shopLab {
	lab.Require(t, "curl", "/usr/bin/python3", "/usr/sbin/haproxy")
	names := []string{"ctl1", "lb1", "lb2", "app1", "app2", "app3", "app4"}
	l := lab.New(t, lab.Options{Hosts: len(names), Names: names, Systemd: true, Disk: 256 << 20})
	s := shopLab{&patches{t: t, lab: l, desk: l.Host("ctl1")}}

	s.desk.Fleet("init", "--name", "acme", "--root-key", lab.RootKey).OK()
	s.desk.Fleet("activation", "create", "--limit", "6", "--token-file", lab.Token).OK()
	for _, h := range l.Hosts()[1:] {
		s.desk.CopyTo(h, lab.Token)
		h.Fleet("join", "--token-file", lab.Token).OK()
	}

	for _, step := range manualPageNamed(t, "rolling-releases").steps {
		if step.file != "" {
			s.desk.Run("mkdir", "-p", "/root/"+path.Dir(step.file)).OK()
			s.desk.WriteFile("/root/"+step.file, step.text)
		}
	}
	s.desk.WriteFile("/root/shop/labels.yaml", "kind: labels\nhosts:\n  lb[1-2]: {role: lb}\n  app[1-4]: {role: app}\n")

	// Without the example's minimum, only the guards under test protect the balancers.
	s.edit(`s/ | atLeast 1//`, "files/haproxy.cfg")
	s.typed(0, "echo key | fleet param put /shop/key --secret --file -")
	s.apply(0)

	s.until(s.desk, "curl -fsS http://lb1/ && curl -fsS http://lb2/", "shop.*\nshop")
	for _, balancer := range []string{"lb1", "lb2"} {
		s.desk.Start("sh", "-c", "sed s/lb1/"+balancer+"/ /root/clients.sh | sh >>/root/requests.log")
	}
	return s
}

// edit runs a sed script on files of the folder.
func (s shopLab) edit(script string, files ...string) {
	s.t.Helper()
	s.desk.Sh("cd /root/shop && sed -i '" + script + "' " + strings.Join(files, " ")).OK()
}

func (s shopLab) apply(code int) lab.Result {
	s.t.Helper()
	return s.typed(code, "fleet apply /root/shop --strict --wait")
}

// wantNoFailedRequest checks the clients' log, after giving the hosts time to react to a commit.
func (s shopLab) wantNoFailedRequest(after string) {
	s.t.Helper()
	s.desk.Sh("before=$(wc -l </root/requests.log); sleep 5; test $(wc -l </root/requests.log) -gt $before").OK()

	log := s.desk.ReadFile("/root/requests.log")
	s.t.Logf("after %s: %d requests so far", after, strings.Count(log, "\n"))
	if failed := strings.Count(log, "FAILED"); failed != 0 {
		s.t.Fatalf("after %s: got %d failed requests, want none", after, failed)
	}
}

// Four commits that each used to take the service down are rejected, or fail no request.
func TestCommitsCauseNoOutage(t *testing.T) {
	t.Parallel()
	s := newShopLab(t)
	labeled := []string{"labels.yaml", "grants.yaml", "associations/app.yaml", "files/haproxy.cfg"}

	s.edit(`s/role=app/role=ap/`, "files/haproxy.cfg")
	s.apply(1).Has(`empties the list hosts "role=ap" of association lb`)
	s.edit(`s/role=ap"/role=app"/`, "files/haproxy.cfg")
	s.wantNoFailedRequest("a typo in the list's label")

	s.edit(`s/role=app/role=web/; s/role: app/role: web/`, labeled...)
	s.apply(0)
	s.wantNoFailedRequest("a renamed label")

	s.edit(`s/role=web/role=shop/; s/role: web/role: shop/; s/balance roundrobin/balance typo/`, labeled...)
	s.apply(2).Has(`version 2 stays active`)
	s.wantNoFailedRequest("a renamed label with a configuration that haproxy rejects")
	s.typed(0, "fleet state ls; fleet status").Has(`association lb keeps its earlier labels`)
	s.edit(`s/balance typo/balance roundrobin/`, "files/haproxy.cfg")
	s.apply(0)

	// The program crashes on a host if the other three already run it.
	const crashesOnLast = `import urllib.request as u; assert not all(b"1.1" in u.urlopen(f"http:\/\/app{n}:8080").read() ` +
		`for n in range(1, 5) if f"app{n}" != socket.gethostname())`
	s.edit(`s/^VERSION = .*/VERSION = "1.1"; `+crashesOnLast+`/`, "files/shop.py")
	s.apply(2).Has(`3 succeeded, 1 failed`)
	s.until(s.desk, "fleet state show app", `(?s)0 failed, 0 unknown`)
	s.until(s.desk, "for n in 1 2 3 4; do curl -fsS http://app$n:8080; done | grep -c 1.0", "^4")
	s.wantNoFailedRequest("a release that fails on the last host")
}

// A release passes on its canary, where it crashes while the next host is changed. The rollout fails
// before it reaches the last hosts, and the canary goes back.
func TestCrashAfterCanaryFailsRollout(t *testing.T) {
	t.Parallel()
	s := newShopLab(t)
	s.typed(0, "fleet node label 'app[1-4]' cluster=shop")

	// On app1, the program exits once app2 has been drained for the release.
	const crashesLater = `import threading as t, urllib.request as u\n` +
		`def crash():\n` +
		`    try:\n` +
		`        while True: u.urlopen("http:\/\/app2:8080\/ready"); time.sleep(0.2)\n` +
		`    finally: os._exit(1)\n` +
		`if socket.gethostname() == "app1": t.Thread(target=crash).start()`
	s.edit(`s/^VERSION = .*/VERSION = "1.1"\n`+crashesLater+`/`, "files/shop.py")
	s.apply(2).Has(`app1: association app has failed on it`).Has(`version 1 stays active`)

	s.until(s.desk, "for n in 1 2 3 4; do curl -fsS http://app$n:8080; done | grep -c 1.0", "^4")
	s.until(s.desk, "fleet state show app", `(?s)0 failed, 0 unknown`)
}

// A service crashes after its rollout has passed, on a host that is in no cluster. The association
// runs only once, so no later run would notice.
func TestCrashAfterRolloutIsReported(t *testing.T) {
	t.Parallel()
	p := newPatches(t, 1, 1)
	host := p.hosts[0]
	p.typed(0, "fleet state put shop --node host1 --schedule once --yes -- systemd-run --unit shop sleep 1000")
	p.typed(0, "fleet compliance")

	host.Sh("systemctl kill -s KILL shop; until systemctl is-failed -q shop; do sleep 0.2; done").OK()

	p.until(p.desk, "fleet state show shop", `host1 .*shop.service failed after the change`)
	p.typed(2, "fleet compliance")
}
