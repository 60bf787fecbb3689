//go:build lab && linux

package lab_test

import (
	"strings"
	"testing"

	"fleet/scripts/lab"
)

// TestResources runs Fleet-User and Fleet-File on a host with systemd.
func TestResources(t *testing.T) {
	t.Parallel()
	lab.Require(t, "useradd", "chpasswd")
	l := lab.New(t, lab.Options{Hosts: 1, Systemd: true})
	h := l.Hosts()[0]
	h.Fleet("init", "--name", "acme", "--root-key", lab.RootKey).OK()
	h.WaitReady()
	run := func(args ...string) lab.Result {
		return h.Fleet(append([]string{"run", "--all", "--document"}, args...)...)
	}
	converge := func(args ...string) {
		t.Helper()
		run(append(args, "Check=True")...).OK().Has("would change: ")
		run(args...).OK().Has(`\bchanged: `)
		if again := run(args...).OK().Has("unchanged: "); strings.Count(again.Stdout, "changed: ") != 1 {
			t.Errorf("the second run of %v: %s", args, again.Stdout)
		}
	}
	const hash, key = "$6$salt$labsecret", "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEB app@lab"
	h.WriteFile("/root/hash", hash)
	h.Fleet("param", "put", "/app/hash", "--secret", "--file", "/root/hash").OK()
	h.Fleet("param", "put", "/app/port", "8080").OK()
	user := []string{"Fleet-User", "Name=labapp", "Groups=adm", "Shell=/bin/sh", "PasswordHash={{ssm-secure:/app/hash}}", "AuthorizedKeys=" + key}
	run(user...).Want(2) // the host has no grant
	h.Sh("! getent passwd labapp").OK()
	h.Fleet("param", "grant", "put", "/app/", "--all").OK()
	converge(user...)
	h.Sh("id labapp").OK().Has(`\(adm\)`)
	h.Run("grep", "-F", "labapp:"+hash+":", "/etc/shadow").OK()
	h.Sh("stat -c '%a %U' ~labapp/.ssh/authorized_keys").OK().Has("^600 labapp")

	h.WriteFile("/etc/systemd/system/app.service", "[Service]\nExecStart=/bin/sleep infinity\n"+
		"ExecReload=/bin/sh -c '! test -e /run/broken && cat /etc/app.conf >>/run/loaded'\n")
	h.Sh("systemctl daemon-reload && systemctl start app").OK()
	file := []string{"Fleet-File", "Path=/etc/app.conf", "Owner=labapp", "Reload=app", "Validate=grep -q ^port %s",
		"Content=port {{ssm:/app/port}} {{ .Other }} {{ssm-secure:/app/hash}}\n"}
	converge(file...)
	h.Sh("stat -c '%a %U' /etc/app.conf").OK().Has("^600 labapp")

	// A change whose reload failed is made again.
	h.Fleet("param", "put", "/app/port", "9090").OK()
	h.WriteFile("/run/broken", "")
	run(file...).Want(2)
	h.Sh("rm /run/broken").OK()
	run(file...).OK().Has("changed: file /etc/app.conf: reload app")
	if got, want := h.ReadFile("/run/loaded"), "port 8080 {{ .Other }} "+hash+"\nport 9090 {{ .Other }} "+hash+"\n"; got != want {
		t.Errorf("the service loaded %q, want %q", got, want)
	}

	// A change that breaks the service is rolled back.
	unit := []string{"Fleet-File", "Path=/etc/systemd/system/app.service", "Restart=app"}
	run(append(unit, "Content=[Service]\nExecStart=/bin/false\n")...).Want(2)
	h.Sh("systemctl is-active app && grep sleep /etc/systemd/system/app.service").OK()
	run(append(unit, "Content=[Service]\nExecStart=/bin/sleep 1d\n")...).OK().Has("restart app")
	h.Sh("systemctl is-active app").OK()

	// A drop-in can have the keys of a later systemd, but no typo.
	h.Sh("mkdir /etc/systemd/system/app.service.d").OK()
	dropIn := []string{"Fleet-File", "Path=/etc/systemd/system/app.service.d/a.conf"}
	run(append(dropIn, "Content=[Service]\nLimitNOFLE=777\n")...).Want(2).Has("rolled back: .*LimitNOFLE")
	run(append(dropIn, "Content=[Service]\nLimitNOFILE=777\nPrivatePIDs=no\n")...).OK()
	h.Sh("systemctl show -P LimitNOFILE app").Has("^777")

	// A restart runs a job once it exists.
	job := []string{"Fleet-File", "Path=/etc/systemd/system/job.service", "Restart=job"}
	run(append(job, "Content=[Service]\nType=oneshot\nExecStart=/opt/later\n")...).OK().Has("did not restart job")
	run(append(job, "Content=[Service]\nType=oneshot\nExecStart=/bin/touch /run/ran\n")...).OK()
	h.Sh("test -e /run/ran").OK()

	run("Fleet-User", "Name=labapp", "State=absent").OK()
	h.Sh("! getent passwd labapp && ! grep -rqF labsecret /var/lib/fleet && ! journalctl | grep -F labsecret").OK()
}
