//go:build lab && linux

package lab_test

import (
	"path"
	"slices"
	"strings"
	"testing"

	"fleet/scripts/lab"
)

// TestRestoreGuide follows both procedures of docs/operate/restore.md, each in a fleet that has lost
// all its voters. The page works on the surviving host web1, or on the empty machine new1.
func TestRestoreGuide(t *testing.T) {
	t.Parallel()
	for _, machine := range []string{"web1", "new1"} {
		t.Run(machine, func(t *testing.T) {
			t.Parallel()
			l := newFleetWithoutVoters(t, machine)
			page := manualPageNamed(t, "restore")
			page.steps = slices.DeleteFunc(page.steps, func(s manualStep) bool { return s.host != machine })

			runManualSteps(t, l, page)

			// The secret is from before the backup, and the three survivors take commands again.
			restored := l.Host(machine)
			restored.Fleet("param", "get", "/shop/db-password").OK().Has("^hush\n")
			restored.Fleet("run", "web[1-2],db1", "--yes", "--", "true").OK().Has("3 Success of 3")
			restored.Fleet("status").Has("3 of 3 voters reachable")
		})
	}
}

// newFleetWithoutVoters builds the manual's fleet, gives a machine its backups and keys, and powers
// off the voters.
func newFleetWithoutVoters(t *testing.T, machine string) *lab.Lab {
	const rootKey = "/media/usb/acme.key"
	roles := map[string]string{"ctl": "control", "web": "web", "db": "db"}
	names := []string{"ctl1", "ctl2", "ctl3", "web1", "web2", "db1", "new1"}
	l := lab.New(t, lab.Options{Hosts: len(names), Names: names, Systemd: true, Disk: 320 << 20})
	ctl1, members, voters := l.Host("ctl1"), l.Hosts()[:6], l.Hosts()[:3]

	ctl1.Run("mkdir", "-p", "/media/usb", "/root/restore").OK()
	ctl1.Fleet("init", "--name", "acme", "--root-key", rootKey).OK()
	ctl1.Fleet("activation", "create", "--limit", "5", "--token-file", lab.Token).OK()
	for _, h := range members {
		if h != ctl1 {
			ctl1.CopyTo(h, lab.Token)
			h.Fleet("join", "--token-file", lab.Token).OK()
		}
		ctl1.Fleet("node", "label", h.Name(), "env=prod", "role="+roles[strings.TrimRight(h.Name(), "123")]).OK()
	}
	ctl1.Fleet("quorum", "add", "ctl2", "ctl3", "--root-key", rootKey, "--yes").OK()

	ctl1.Sh(`set -e; cd /root/restore
		echo hush | fleet param put /shop/db-password --secret
		fleet backup keygen /media/usb/backup.key >backup.pub
		fleet backup create acme.backup --recipients-file backup.pub
		fleet backup create ctl1.backup --recipients-file backup.pub --with-keys`).OK()

	files := []string{rootKey, "/media/usb/backup.key", "/root/restore/acme.backup", "/root/restore/ctl1.backup"}
	if slices.Contains(members, l.Host(machine)) {
		files = append(files, credential)
	}
	for _, file := range files {
		l.Host(machine).Run("mkdir", "-p", path.Dir(file)).OK()
		ctl1.CopyTo(l.Host(machine), file)
	}

	for _, h := range voters {
		h.PowerOff()
	}
	return l
}
