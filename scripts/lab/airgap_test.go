//go:build lab && linux

package lab_test

import (
	"strconv"
	"strings"
	"testing"

	"fleet/scripts/lab"
)

// TestSystemAirGap patches a Debian 13 host without any mirror, with the real security updates
// that its bed has, including a kernel. The bed's copy of the mirrors is only on outside.
func TestSystemAirGap(t *testing.T) {
	t.Parallel()
	bed := lab.Bed(t, "selinux")
	l := lab.New(t, lab.Options{Hosts: 4, Names: []string{"desk", "store", "deb13", "outside"}, Roots: map[string]string{"deb13": bed, "outside": bed}, Disk: 1 << 30})
	r := &room{peerPackages: &peerPackages{patches: &patches{t: t, lab: l, desk: l.Host("desk")}}, outside: l.Host("outside")}
	host := l.Host("deb13")
	sh := func(h *lab.Host, line string) string {
		return strings.TrimSpace(h.RunIn(slow, "sh", "-ec", line).OK().Stdout)
	}
	number := func(h *lab.Host, line string) float64 {
		n, err := strconv.ParseFloat(sh(h, line), 64)
		check(t, err)
		return n
	}
	sh(host, `rm -r /srv/mirror /var/lib/apt/lists/*_*; printf '#!/bin/sh\nexit 101\n' >/usr/sbin/policy-rc.d; chmod +x /usr/sbin/policy-rc.d
sed -i 's|file:/srv/mirror/|http://mirror.invalid/|' /etc/apt/sources.list`)
	l.FoundOf(l.Hosts()[:3], 1)
	r.fleet(0, "bundle signer put carrier "+r.out(0, "key carrier.key").Stdout)

	const mirror = "--mirror http://mirror.invalid=file:/srv/mirror"
	request := func() {
		r.outside.WriteFile("/root/room.req", r.desk.RunIn(slow, "fleet", "bundle", "request", "--node", "deb13").OK().Stdout)
	}
	request()
	r.disk("/media/a", mirror)
	byApt := number(r.outside, `{ apt-get -qq --print-uris dist-upgrade | cut -d ' ' -f 3; find /srv/mirror/*/dists -type f -printf '%s\n'; } | awk '{ n += $1 } END { print n }'`)
	const sizeOf = ` -type f -printf '%s\n' | awk '{ n += $1 } END { print n }'`
	first := number(r.outside, "find /media/a"+sizeOf)
	if t.Logf("the bundle has %.0f bytes, and apt would fetch %.0f", first, byApt); first > 1.5*byApt {
		t.Error("the bundle is too large")
	}

	r.fleet(0, "bundle import /media/a --name dec --store desk,store")
	r.patch(0, "deb13 --snapshot dec --timeout 30m").Has(`linux-image-\d\S+ +install`)
	r.fleet(0, "patch install deb13 --snapshot dec --only * --reboot never --watch 1s --yes --timeout 30m")
	request()
	r.disk("/media/b", mirror+" --add hello").Has("of which 1 are on this disk")
	t.Logf("the second bundle has %.0f bytes", number(r.outside, "find /media/b"+sizeOf))

	r.carry(host, r.outside, "/var/lib/dpkg/status")
	if left := sh(r.outside, "apt-get -s dist-upgrade | grep ^Inst || true"); left != "" {
		t.Errorf("apt still has updates:\n%s", left)
	}
}
