//go:build lab && linux

package lab_test

import (
	"fmt"
	"testing"

	"fleet/scripts/lab"
)

// All three voters are lost with their disks, and so is the source of a software package. After a
// restore of a scheduled backup on empty machines, an association installs the package on a new host.
func TestRecoveryWithFiles(t *testing.T) {
	t.Parallel()
	d := newDisaster(t, 3, false)
	d.on(1, 0, `mkdir /root/shop && cd /root/shop && head -c 20M /dev/urandom >data &&
		echo 'cp data /root/shop.data' >install.sh && echo 'rm /root/shop.data' >uninstall.sh && fleet package put . --version 1.0`)
	want := d.on(1, 0, "sha256sum </root/shop/data").Stdout
	d.on(1, 0, "fleet state put shop --label role=web --yes --document AWS-ConfigureAWSPackage action=Install name=shop")

	d.on(1, 0, "fleet run --all --yes -- install -d -m 700 /root/backups")
	d.on(1, 0, "fleet backup schedule put nightly --with-keys --with-files --directory /root/backups --recipients-file /media/backup.pub")
	d.until(d.host(1), "fleet backup schedule ls", "3 of 3 voters")
	d.on(1, 0, "cp /root/backups/*.backup /media/acme.backup")
	d.host(1).CopyTo(d.host(0), "/media/acme.backup")

	// The voters' machines are wiped, and serve as new ones later.
	d.service("stop", 1, 2, 3)
	for n := 1; n <= 3; n++ {
		d.on(n, 0, "fleet uninstall --purge --force --yes && rm -rf /root/shop /root/backups && ! ls /var/lib/fleet/*")
	}

	d.on(0, 0, "install -d -m 700 /root/backups && fleet backup inspect /media/acme.backup --identity /media/backup.key").
		Has("(?m)^files of +package shop 1.0$")
	d.on(0, 0, restore+withRoot+" && fleet agent --service")
	d.on(0, 0, "rm -r /root/.config/fleet; fleet operator add ada --new /root/ada --admin --root-key "+lab.RootKey+" && fleet login --key-file /root/ada")
	d.on(0, 0, "fleet node rm host2 host3 --yes && fleet activation create --limit 3 --token-file /root/new-token")
	d.share(0, "/root/new-token")
	for n, name := range []string{"web1", "ctl2", "ctl3"} {
		d.on(n+1, 0, fmt.Sprint("install -d -m 700 /root/backups && fleet join --token-file /root/new-token --node-name ", name))
	}
	d.on(0, 0, "fleet quorum add ctl2 ctl3"+withRoot+" && fleet node label web1 role=web")

	d.until(d.host(1), "sha256sum </root/shop.data", want)
	d.until(d.host(0), "fleet state history shop web1", `corrected|in sync`)

	// The new voters have copies too, so their backups are complete.
	d.until(d.host(0), "fleet backup schedule ls", "3 of 3 voters")
	d.on(0, 0, "fleet state show shop && fleet package ls && fleet status")
}
