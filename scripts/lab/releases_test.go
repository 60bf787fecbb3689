//go:build lab && linux

package lab_test

import (
	"testing"
	"time"

	"fleet/scripts/lab"
)

// TestRollingReleases runs the manual's example with Debian's haproxy. The page itself sends
// requests throughout, and counts those that fail.
func TestRollingReleases(t *testing.T) {
	t.Parallel()
	lab.Require(t, "curl", "openssl", "/usr/bin/python3", "/usr/sbin/haproxy")
	names := []string{"ctl1", "lb1", "app1", "app2", "app3", "app4"}
	l := lab.New(t, lab.Options{Hosts: len(names), Names: names, Systemd: true, Disk: 256 << 20})

	ctl := l.Host("ctl1")
	ctl.Fleet("init", "--name", "acme", "--root-key", lab.RootKey).OK()
	ctl.Fleet("activation", "create", "--limit", "5", "--token-file", lab.Token).OK()
	for _, h := range l.Hosts()[1:] {
		ctl.CopyTo(h, lab.Token)
		h.Fleet("join", "--token-file", lab.Token).OK()
	}

	runManualPage(t, l, manualPageNamed(t, "rolling-releases"))

	// The clients must have been running from before the release until after the new host joined.
	responses := ctl.Sh("sort /root/rolling-releases/requests.log | uniq -c").OK()
	t.Log(responses.Stdout)
	responses.Has("shop 1.0 on app3")
	responses.Has("shop 1.1 on app4")

	// The page's health script must allow a repair when the application is down everywhere.
	ctl.Fleet("run", "--label", "role=app", "--yes", "--", "systemctl stop shop").OK()
	l.Wait("haproxy to notice", time.Minute, func() bool {
		return ctl.Sh("curl -fsS 'http://lb1:8404/;csv' | grep '^shop,BACKEND,.*,DOWN,'").Code == 0
	})
	ctl.RunIn(lab.Input{Limit: 5 * time.Minute}, "fleet", "state", "run", "app").OK().Has("3 corrected")
}
