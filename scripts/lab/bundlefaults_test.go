//go:build lab && linux

package lab_test

import (
	"cmp"
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"fleet/scripts/lab"
)

// bigRepository writes 20 packages of $2 bytes each in version $1. They are sparse.
const bigRepository = `mkdir -p /srv/big /root/big/DEBIAN /root/big/big; cd /srv/big; rm -f *
for i in $(seq 20); do
	printf 'Package: big%s\nVersion: %s\nArchitecture: all\nMaintainer: Test <test@example.org>\nDescription: test\n' $i $1 >/root/big/DEBIAN/control
	rm -f /root/big/big/*; truncate -s $2 /root/big/big/$i
	dpkg-deb -Znone --root-owner-group -b /root/big big$i.deb >/dev/null; fallocate -d big$i.deb
done
apt-ftparchive --no-md5 --no-sha1 --no-sha512 packages . >Packages
apt-ftparchive -o APT::FTPArchive::Release::Suite=lab-security release . >/root/Release; gpg --clearsign -o InRelease /root/Release`

// TestBundleInterrupted kills an import, and switches off a store during an installation.
// BUNDLE_MIB sets the size; see "make bench-bundle".
func TestBundleInterrupted(t *testing.T) {
	t.Parallel()
	lab.Require(t, "gpg", "dpkg-deb", "apt-ftparchive", "/usr/bin/python3")
	mib, err := strconv.ParseInt(cmp.Or(os.Getenv("BUNDLE_MIB"), "100"), 10, 64)
	check(t, err)
	size, options := mib<<20, lab.Options{Hosts: 4, Names: []string{"desk", "store1", "store2", "web"}, Disk: 512 << 20}
	if mib > 100 {
		options.Images, options.Disk = t.TempDir(), 4*size+1<<30
	}
	l := lab.New(t, options)
	desk, web, stores := l.Host("desk"), l.Host("web"), l.Hosts()[1:3]
	r := &room{peerPackages: &peerPackages{patches: &patches{t: t, lab: l, desk: desk}}, outside: desk}
	desk.Sh("gpg -q --batch --passphrase '' --quick-gen-key test@example.org ed25519 sign never && gpg -a --export >/etc/big.asc").OK()
	desk.RunIn(slow, "sh", "-ec", bigRepository, "sh", "1", "1").OK()
	r.carry(desk, web, "/etc/big.asc", "/srv/big")
	web.Sh(`rm -rf /etc/apt/sources.list.d/* /etc/apt/apt.conf.d/*; : >/var/lib/dpkg/status; chmod 644 /etc/big.asc
echo 'path-exclude=/big/*' >/etc/dpkg/dpkg.cfg.d/big; dpkg -i /srv/big/*.deb
echo 'deb [signed-by=/etc/big.asc] http://vendor.invalid/ ./' >/etc/apt/sources.list`).OK()
	desk.RunIn(slow, "sh", "-ec", bigRepository, "sh", "2", fmt.Sprint(size/20)).OK()
	l.Found(1)
	r.fleet(0, "bundle signer put carrier "+r.out(0, "key carrier.key").Stdout)
	desk.Sh("fleet bundle request --node web >room.req").OK()

	withinMemory := func(what string, bytes int64) {
		if t.Logf("peak memory of %s: %d MB", what, bytes/1e6); bytes > 200e6 {
			t.Errorf("%s does not stream", what)
		}
	}
	measured := func(line string) {
		const script = "import os, sys; _, status, used = os.wait4(os.spawnvp(os.P_NOWAIT, 'fleet', sys.argv[1:]), 0); print(used.ru_maxrss, file=open('/root/rss', 'w')); sys.exit(status != 0)"
		result := desk.RunIn(slow, append([]string{"/usr/bin/python3", "-c", script, "fleet"}, strings.Fields(line)...)...).OK()
		t.Logf("$ fleet %s\n%s%s", line, result.Stderr, result.Stdout)
		withinMemory("fleet "+line, readInt(t, desk, "cat /root/rss")<<10)
	}
	counter := func(h *lab.Host, direction string) int64 {
		return readInt(t, h, "cat /sys/class/net/eth0/statistics/"+direction+"_bytes")
	}
	afterReceiving := func(h *lab.Host, bytes int64, args ...string) *lab.Proc {
		if mib <= 100 {
			h.Slow(50 * lab.Mbit)
		}
		before, p := counter(h, "rx"), desk.Start(args...)
		l.Wait(h.Name()+" to receive files", slow.Limit, func() bool { return counter(h, "rx")-before > bytes || !p.Running() })
		if !p.Running() {
			t.Fatalf("the command ended early:\n%s", p.Log())
		}
		return p
	}

	measured("bundle create /media/a --request room.req --key carrier.key --mirror http://vendor.invalid=file:/srv/big")
	const importLine = "bundle import /media/a --name dec --store store[1-2]"
	afterReceiving(stores[0], size/2, strings.Fields("fleet "+importLine)...).Signal(syscall.SIGKILL)
	stores[0].Slow(0)
	r.fleet(0, "snapshot ls -o name").Has("^$")
	before := counter(stores[0], "rx")
	measured(importLine)
	if again := counter(stores[0], "rx") - before; again > size*3/4 {
		t.Errorf("the import sent %d of %d bytes again", again, size)
	}
	r.fleet(0, "snapshot ls").Has("dec .* 2 of 2")
	desk.RunIn(slow, "rm", "-r", "/media/a").OK()

	sent := []int64{counter(stores[0], "tx"), counter(stores[1], "tx")}
	install := afterReceiving(web, size/3, strings.Fields("fleet patch install web --snapshot dec --reboot never --watch 1s --timeout 1h --yes")...)
	if counter(stores[0], "tx")-sent[0] < counter(stores[1], "tx")-sent[1] {
		stores = []*lab.Host{stores[1], stores[0]}
	}
	withinMemory("the agent of "+stores[0].Name(), peakMemory(t, stores[0]))
	stores[0].PowerOff()
	web.Slow(0)
	l.Wait("the installation", slow.Limit, func() bool { return !install.Running() })
	t.Log(install.Log())
	web.Sh(`dpkg-query -W -f '${Version}' 'big*'`).OK().Has("^2{20}$")
	r.fleet(0, "patch status web --by patch").Has("1 compliant")
	for _, h := range []*lab.Host{desk, stores[1], web} {
		withinMemory("the agent of "+h.Name(), peakMemory(t, h))
	}
}
