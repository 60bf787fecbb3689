//go:build lab && linux

package lab_test

import (
	"strings"
	"testing"
	"time"

	"fleet/scripts/lab"
)

// everyResource uses each resource as the manual suggests.
const everyResource = `schemaVersion: "2.2"
mainSteps:
- {action: "fleet:package", name: package, inputs: {name: lab-plain}}
- {action: "fleet:group", name: group, inputs: {name: shop}}
- action: fleet:user
  name: user
  inputs:
    name: ann
    groups: shop
    shell: /bin/sh
    locked: false
    passwordHash: "*"
    exclusiveKeys: true
    authorizedKeys: ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEB
- {action: "fleet:user", name: leaver, inputs: {name: eve, state: absent}}
- {action: "fleet:file", name: directory, inputs: {path: /srv/shop, state: directory, group: shop, mode: "2750"}}
- {action: "fleet:file", name: file, inputs: {path: /srv/shop/conf, content: x, mode: "640"}}
- {action: "fleet:file", name: link, inputs: {path: /srv/current, state: link, target: shop}}
- {action: "fleet:tree", name: tree, inputs: {path: /srv/site, source: site, purge: true}}
- {action: "fleet:line", name: line, inputs: {path: /etc/lab_sshd, line: PermitRootLogin no, regexp: "^#?PermitRootLogin"}}
- {action: "fleet:block", name: block, inputs: {path: /etc/lab_sshd, block: Port 22}}
- {action: "fleet:cron", name: job, inputs: {name: job, schedule: "@daily", user: ann, command: "cd /srv && ls >/dev/null"}}
- {action: "fleet:service", name: service, inputs: {name: cron, watchSeconds: 1}}
- {action: "fleet:sysctl", name: sysctl, inputs: {name: net.core.somaxconn, value: "2000"}}
- {action: "fleet:port", name: allow, inputs: {port: 23, source: 10.0.0.0/8}}
- {action: "fleet:port", name: deny, inputs: {port: 23, state: closed}}
`

// A healthy host that uses every resource is in sync without any warning. Then the test causes faults that
// leave fleet's own files correct, and compares the result with sshd, systemd and cron.
func TestResourceVerdicts(t *testing.T) {
	t.Parallel()
	lab.Require(t, "useradd", "nft", "sshd", "ssh-keygen")
	h := newResourceHost(t)
	h.RunIn(lab.Input{Stdin: downloadDebs(t, "cron")}, "sh", "-ec", `cd /tmp; tar x; dpkg-deb -x cron_*.deb cron
		cp -r cron/etc/pam.d /etc; cp cron/usr/sbin/cron /usr/sbin; mkdir -p /etc/cron.d /var/spool/cron/crontabs`).OK()
	h.WriteFile("/etc/systemd/system/cron.service", "[Service]\nExecStart=/usr/sbin/cron -f\n")
	h.WriteFile("/etc/lab_sshd", "#PermitRootLogin prohibit-password\n#PermitRootLogin yes\n")
	h.WriteFile("/root/every.yaml", everyResource)
	h.Sh("mkdir /root/site && echo x >/root/site/index.html && fleet document put /root/every.yaml").OK()

	t.Run("healthy", func(t *testing.T) {
		h.lab.In(t)
		put := h.slowly("fleet", "state", "put", "every", "--all", "--document", "every").OK()
		again := h.slowly("fleet", "state", "run", "every").OK().Has("1 in sync")
		show := h.Fleet("state", "show", "every", "--strict").OK()
		history := h.Fleet("state", "history", "every", h.Name()).OK()

		for _, r := range []lab.Result{put, again, show, history} {
			if strings.Contains(r.Stdout+r.Stderr, "warning") {
				t.Errorf("got a warning, want none:\n%s%s", r.Stdout, r.Stderr)
			}
		}
	})

	t.Run("an earlier line wins", func(t *testing.T) {
		h.lab.In(t)
		h.Sh("sed -i '1i PermitRootLogin yes' /etc/lab_sshd && mkdir -p /run/sshd && ssh-keygen -q -t ed25519 -N '' -f /root/hostkey").OK()
		h.Sh("/usr/sbin/sshd -T -f /etc/lab_sshd -h /root/hostkey").OK().Has("permitrootlogin yes")

		h.slowly("fleet", "state", "run", "every").OK().Has("other lines also match regexp")

		h.Fleet("state", "show", "every").Has("other lines also match regexp.*line 1")
	})

	t.Run("another unit starts a disabled service", func(t *testing.T) {
		h.lab.In(t)
		const unit = "[Service]\nExecStart=/bin/true\n[Install]\nWantedBy=multi-user.target\n"
		h.WriteFile("/etc/systemd/system/debug.service", unit)
		h.WriteFile("/etc/systemd/system/shop.service", "[Unit]\nWants=debug.service\n"+unit)
		h.Sh("systemctl enable shop && systemctl list-dependencies --all multi-user.target").OK().Has("debug.service")

		h.slowly(h.command("Service Name=debug Enabled=False")...).OK().Has("shop.service starts it at boot")
	})

	t.Run("cron", func(t *testing.T) {
		h.lab.In(t)
		h.WriteFile("/root/job.yaml", `schemaVersion: "2.2"
mainSteps:
- {action: "fleet:cron", name: job, inputs: {name: backup, schedule: "@reboot", command: "backup; echo $? >/run/exit-code"}}
`)
		h.Sh("fleet document put /root/job.yaml && ln -s /bin/true /usr/local/bin/backup").OK()
		run := func() lab.Result { return h.slowly("fleet", "run", h.Name(), "--document", "job") }

		result := run()
		h.Sh("rm -f /run/crond.reboot && systemctl restart cron").OK()
		h.lab.Wait("cron to run the job", time.Minute, func() bool { return h.Sh("grep -x 127 /run/exit-code").Code == 0 })
		result.Want(2).Has("backup is not in cron's PATH")

		h.Sh("ln -s /bin/true /usr/bin/backup").OK()
		run().OK()
		h.Sh("systemctl stop cron").OK()
		run().Want(2).Has("cron is not running")
	})
}
