//go:build lab && linux

package lab_test

import (
	"os"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/scripts/lab"
	"fleet/scripts/upgrade"
)

// TestOldReleases takes a fleet from before the last release to this tree, and meets each refusal on
// the way. Host 1 is the voter, and host 3 stays behind until the end.
func TestOldReleases(t *testing.T) {
	t.Parallel()
	lab.Require(t)
	for _, release := range []string{"0.3.0", "0.4.0", "0.5.0"} {
		t.Run(release, func(t *testing.T) { upgradeFromOldRelease(t, release) })
	}
}

func upgradeFromOldRelease(t *testing.T, release string) {
	binaries := map[string]string{"old": upgrade.Binary(t, release), "last": upgrade.Binary(t, upgrade.Last), "new": lab.Build(t, false)}
	l := lab.New(t, lab.Options{Hosts: 3, Systemd: true, Disk: 1 << 30, Binary: binaries["old"]})
	first, behind := l.Hosts()[0], l.Hosts()[2]
	first.Sh("mkdir -p /media/usb").OK()
	first.Fleet("init", "--name", "acme", "--root-key", lab.RootKey).OK()
	first.Fleet("activation", "create", "--limit", "2", "--token-file", lab.Token).OK()
	for _, h := range l.Hosts()[1:] {
		first.CopyTo(h, lab.Token)
		h.Fleet("join", "--token-file", lab.Token).OK()
	}
	for name, path := range binaries {
		content, err := os.ReadFile(path)
		check(t, err)
		first.WriteFile("/root/"+name, string(content))
		first.Run("chmod", "755", "/root/"+name).OK()
	}

	sh := func(line string) lab.Result {
		t.Helper()
		r := first.RunIn(lab.Input{Limit: 5 * time.Minute}, "sh", "-c", line)
		t.Logf("$ %s\n%s%s", line, r.Stdout, r.Stderr)
		return r
	}
	const fleetTooOld = "the fleet is too old for this release: upgrade all voters to " + upgrade.Last + " first"

	// The new client refuses the old fleet. The old client cannot know, so its canary rolls back.
	sh("./new upgrade --file new --yes").Want(1).Has(fleetTooOld)
	sh("./old upgrade --file new --yes --canary host2").Want(2).Has(fleetTooOld)
	for _, h := range l.Hosts() {
		h.Sh("sha256sum /usr/bin/fleet").Has(first.Sh("sha256sum <old | cut -c 1-64 | tr -d '\\n'").Stdout)
	}

	// The way forward that the refusal names.
	sh("./last upgrade --file last --yes --exclude host3").OK()
	l.Wait("the new client to accept the fleet", time.Minute, func() bool { return first.Sh("./new node ls").Code == 0 })
	sh("./new upgrade --file new --yes --exclude host3").OK()

	sh("./old node ls").Want(4).Has("this client is too old")

	l.Wait("the warning about host3", time.Minute, func() bool {
		return first.Sh("fleet status -o json | grep -q "+fleet.WarnHostTooOld).Code == 0
	})
	l.Wait("host2 to reach the restarted voter", time.Minute, func() bool { return first.Sh("fleet node ls | grep -q 'host2.*Online'").Code == 0 })
	sh("fleet status").Has("before 0.6.0.*: host3")
	sh("fleet run host3 -- touch /root/ran").Has("can only be upgraded")
	if behind.HasFile("/root/ran") {
		t.Error("the command ran on the old host")
	}
	sh("fleet run --all --yes -- true").Want(2)
	sh("fleet command ls --limit 1").Has("Success, 1 Undeliverable")
	sh("fleet state put banner --all --yes --document Fleet-File Path=/etc/banner Content=hello").Want(2).Has("count as offline until you upgrade them: host3")

	sh("fleet upgrade --file new --yes").OK()
	sh("fleet run host3 -- touch /root/ran").OK()
	if !behind.HasFile("/root/ran") {
		t.Error("the command did not run on the upgraded host")
	}
}
