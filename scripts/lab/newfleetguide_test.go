//go:build lab && linux

package lab_test

import (
	"path"
	"slices"
	"testing"

	"fleet/scripts/lab"
)

// TestNewFleetGuide follows docs/operate/new-fleet.md. The old fleet has the voter ctl1 and the host
// web1, and its administrator works on new1.
func TestNewFleetGuide(t *testing.T) {
	t.Parallel()
	names := []string{"ctl1", "web1", "new1"}
	l := lab.New(t, lab.Options{Hosts: len(names), Names: names, Systemd: true, Disk: 2 << 30})
	ctl1, web1, new1 := l.Host("ctl1"), l.Host("web1"), l.Host("new1")

	for _, h := range l.Hosts() {
		h.Run("mkdir", "-p", "/media/usb", "/root/new-fleet", path.Dir(credential)).OK()
	}
	ctl1.Fleet("init", "--name", "acme", "--root-key", lab.RootKey).OK()
	ctl1.Fleet("activation", "create", "--token-file", lab.Token).OK()
	ctl1.CopyTo(web1, lab.Token)
	web1.Fleet("join", "--token-file", lab.Token).OK()
	ctl1.Sh("fleet node label web1 role=web && fleet param put /shop/url https://shop.example.org").OK()
	ctl1.CopyTo(new1, credential)

	// As after "fleet enroll", the service's binary is the only one. Uninstalling says what follows from that.
	for _, h := range []*lab.Host{ctl1, web1} {
		h.Run("mv", "/usr/local/bin/fleet", "/root/new-fleet").OK()
	}
	web1.Run("/usr/bin/fleet", "uninstall", "--purge").Want(64).Has("this removes the only fleet program")

	// The reader copies the token before the first command on an old host.
	before := manualPageNamed(t, "new-fleet")
	after := before
	firstMove := slices.IndexFunc(before.steps, func(s manualStep) bool { return s.host != "new1" })
	before.steps, after.steps = before.steps[:firstMove], after.steps[firstMove:]

	runManualSteps(t, l, before)
	new1.CopyTo(web1, "/root/new-fleet/token")
	new1.CopyTo(ctl1, "/root/new-fleet/token")
	runManualSteps(t, l, after)

	new1.Fleet("param", "get", "/shop/url").OK().Has("^https://shop.example.org\n")
	new1.Fleet("run", "--label", "role=web", "--", "hostname").OK().Has("web1")
	new1.Fleet("run", "--all", "--", "true").OK().Has("3 Success of 3")
}
