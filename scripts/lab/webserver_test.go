//go:build lab && linux

package lab_test

import (
	"strings"
	"testing"
	"time"

	"fleet/scripts/lab"
)

// webProbe requests both sites 20 times a second, and prints each failure.
const webProbe = `
import http.client, itertools, ssl, time
tls = ssl._create_unverified_context()
for i in itertools.count():
    for host in "web1", "web2":
        try:
            c = http.client.HTTPSConnection(host, context=tls, timeout=20)
            c.request("GET", "/health")
            assert c.getresponse().read().startswith(host.encode())
        except Exception as e:
            print("DOWN", host, repr(e), flush=True)
    if i % 100 == 0:
        print("round", i, flush=True)
    time.sleep(0.05)
`

type webSite struct {
	*lab.Lab
	ctl, web1 *lab.Host
}

// newWebSite runs the manual's example with Debian's nginx.
func newWebSite(t *testing.T) webSite {
	t.Parallel()
	lab.Require(t, "curl", "openssl", "apt-ftparchive", "/usr/bin/python3")
	l := lab.New(t, lab.Options{Hosts: 3, Names: []string{"ctl1", "web1", "web2"}, Systemd: true, Disk: 256 << 20})
	w, debs := webSite{l, l.Host("ctl1"), l.Host("web1")}, downloadDebs(t, "nginx")
	w.ctl.Fleet("init", "--name", "acme", "--root-key", lab.RootKey).OK()
	w.ctl.Fleet("activation", "create", "--limit", "2", "--token-file", lab.Token).OK()
	for _, h := range l.Hosts()[1:] {
		h.RunIn(lab.Input{Stdin: debs}, "sh", "-ec", `mkdir -p /srv/debs; cd /srv/debs; tar x; apt-ftparchive packages . >Packages
			rm -f /etc/apt/sources.list.d/* /usr/sbin/policy-rc.d; echo 'deb [trusted=yes] file:/srv/debs ./' >/etc/apt/sources.list`).OK()
		w.ctl.CopyTo(h, lab.Token)
		h.Fleet("join", "--token-file", lab.Token).OK()
	}
	w.ctl.Fleet("node", "label", "web[1-2]", "role=web", "env=prod").OK()
	if runManualPage(t, l, manualPageNamed(t, "web-server")); t.Failed() {
		t.FailNow()
	}
	w.sh("cp -r site good").OK()
	return w
}

func (w webSite) sh(script string) lab.Result {
	return w.ctl.RunIn(lab.Input{Limit: 4 * time.Minute}, "sh", "-ec",
		"exec 2>&1; cd /root/web-server; conf=site/files/conf.d/www.conf unit=site/files/nginx.service.d/limits.conf; "+script)
}

// next applies a good version that serves a new text.
func (w webSite) next(text string) {
	w.sh(`rm -r site; cp -r good site; sed -i 's/ in / ` + text + ` /' $conf; fleet apply site`).OK()
	w.sh("curl -sk https://web1/health https://web2/health").Has("web1 " + text + " prod\nweb2 " + text + " prod")
}

const webState = "nginx -tq; cat /etc/nginx/conf.d/* /etc/systemd/system/nginx.service.d/*; md5sum /etc/nginx/www.pem; systemctl show -p LimitNOFILE,ActiveState nginx"

// TestWebServer breaks each part of the example while a probe watches both sites.
func TestWebServer(t *testing.T) {
	w := newWebSite(t)
	w.web1.Sh("grep 'open files *4000' /proc/$(cat /run/nginx.pid)/limits && id publisher && sysctl net.core.somaxconn").OK().Has(`(?s)webops.*8192`)
	probe := w.ctl.Start("/usr/bin/python3", "-c", webProbe)
	for _, c := range []struct{ part, breaks, reason string }{
		{"new file", "echo 'server_tokens of;' >site/files/conf.d/b.conf; echo >>$conf; echo Nice=1 >>$unit", `steps certificate to sites: rolled back: .*invalid value "of"`},
		{"no verify", "sed -i /verify:/d site/nginx.yaml; echo 'oops;' >>$conf", `rolled back: reload nginx`},
		{"busy port", "sed -i 's/listen 443 ssl;/& listen 7790;/' $conf", "rolled back: .*kept its old configuration"},
		{"template", "sed -i s/Labels.env/Labels.evn/ $conf", `no entry for key "evn"`},
		{"certificate", "fleet param put /www/tls --secret --file cert.pem", "rolled back: .*cannot load certificate key"},
		{"drop-in", "sed -i s/4000/lots/ $unit", "rolled back: .*limits.conf:2"},
		{"program", "echo ExecStartPre=/usr/bin/nope >>$unit", "rolled back: .*not executable"},
		{"user", "sed -i 's/groups: webops/groups: webosp/' site/nginx.yaml", "webosp"},
		{"sysctl", "sed -i s/8192/lots/ site/nginx.yaml", "somaxconn"},
	} {
		before := w.web1.Sh(webState).OK()
		t.Logf("%s:\n%s", c.part, w.sh(c.breaks+"; fleet apply site --strict=false").Want(2).Has("web1: .*"+c.reason).Stdout)
		if after := w.web1.Sh(webState); after.Stdout != before.Stdout || after.Stderr != "" {
			t.Errorf("%s left the canary with\n%s%s", c.part, after.Stdout, after.Stderr)
		}
		if c.part == "certificate" {
			w.sh("cat cert.pem key.pem | fleet param put /www/tls --secret --file -; fleet apply site --strict=false").OK()
		}
		w.next(c.part)
	}
	if log := probe.Log(); strings.Contains(log, "DOWN") || !strings.Contains(log, "round 100") || !probe.Running() {
		t.Errorf("the probe reported:\n%s", log)
	}
	t.Log(probe.Log())
	key := strings.TrimSpace(w.sh("sed -n 3p key.pem").OK().Stdout)
	for _, h := range w.Hosts() {
		h.Sh("! grep -rlF -- '" + key + "' /var/lib/fleet && ! journalctl | grep -F -- '" + key + "'").OK()
	}
}

// TestWebServerInterrupted covers what only a rollback after the fact can repair.
func TestWebServerInterrupted(t *testing.T) {
	w := newWebSite(t)
	before := w.web1.Sh(webState).OK().Stdout
	restored := func(after string) {
		w.Wait("the old site after "+after, 2*time.Minute, func() bool {
			return w.web1.Sh(webState).Stdout == before && w.sh("curl -sk https://web1/health").Stdout == "web1 in prod\n"
		})
		w.sh("rm -r site; cp -r good site").OK()
	}
	w.sh("echo ExecStartPre=/bin/false >>$unit; fleet apply site --strict=false").Want(2).Has("rolled back: restart nginx")
	restored("a failed restart")
	w.sh("sed -i s/443/444/ $conf; fleet apply site --strict=false").Want(2).Has("rolled back: the health command")
	restored("a failed health check")

	// The first start of a stopped service is part of the transaction.
	w.sh("fleet apply site --strict=false").OK()
	w.web1.Sh("systemctl stop nginx").OK()
	w.sh("echo User=www-data >>$unit; fleet apply site --strict=false").Want(2).Has("rolled back: .*failed to start")
	restored("a failed start")
	w.sh("fleet apply site --strict=false").OK()
	w.web1.Sh("systemctl stop nginx").OK()
	w.sh("echo >>$conf; fleet document put site/nginx.yaml; fleet run web1 --document nginx").OK().Has("changed: service nginx: start")
	w.sh("fleet run web1 --document nginx Check=Ture").Has("invalid value")
	w.sh("fleet state run web").OK()
	restored("a start")

	// Without the voter, a scheduled run still renders the labels, and keeps its report when it resumes.
	w.ctl.WriteFile("/root/slow.yaml", `schemaVersion: "2.2"
mainSteps:
- {action: "fleet:file", name: a, inputs: {path: /etc/env, content: "{{ .Labels.env }}", template: true}}
- {action: "aws:runShellScript", name: b, inputs: {runCommand: ["touch /run/waits; while [ -e /run/hold ]; do sleep 1; done"]}}`)
	w.sh("fleet document put /root/slow.yaml; fleet state put slow --node web1 --schedule 'rate(1 minute)' --document slow").OK()
	w.Isolate(w.web1)
	w.web1.Sh("touch /run/hold; rm /etc/env /run/waits").OK()
	w.Wait("a scheduled run", 3*time.Minute, func() bool { return w.web1.HasFile("/run/waits") })
	w.Heal()
	w.web1.Sh("grep -x prod /etc/env && systemctl restart fleet && rm /run/hold").OK()
	w.Wait("its report", time.Minute, func() bool {
		return strings.Count(w.sh("fleet state history slow web1 -o json").Stdout, `"file /etc/env: create"`) == 2
	})

	// The host boots with a bad file, so nginx fails until the agent restores the old one.
	w.sh("echo 'oops;' >>$conf; sed -i 's,verify: ,&test -e /etc/once || { touch /etc/once; sleep 999; }; ,' site/nginx.yaml; fleet apply site --strict=false --wait=false").OK()
	w.Wait("the verification", time.Minute, func() bool { return w.web1.HasFile("/etc/once") })
	w.web1.PowerOff()
	w.web1.Boot()
	restored("a power cut")
	w.next("again")
}
