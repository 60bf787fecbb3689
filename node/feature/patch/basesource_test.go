package patch

import (
	"testing"

	"fleet/node/lib/testcheck"
)

const (
	noBaseSource = "no source offers the base system"
	everyUpdate  = "ApprovalRules: [{EnableNonSecurity: true}]"
)

// A Debian host loses the distribution's suites, and keeps a vendor's, which include a security suite.
func TestAptHostWithOnlyVendorSources(t *testing.T) {
	t.Parallel()
	h := newAptHost(t, "libc6 1.0", "agent 1.0")
	h.publish("acme", "Origin: Acme\n", "agent 1.0")
	h.publish("acme-security", "Origin: Acme\n", "agent 1.0")

	h.sh("rm etc/apt/sources.list.d/main.list")

	wantUnknown(t, h.scan(""), noBaseSource, "libc6")
	wantUnknown(t, h.scan(everyUpdate), noBaseSource)
}

// A host has one source, which holds only updates. It counts if it is the distribution's own, or has
// one of the core packages for the host's release.
func TestAptSourceWithOnlyUpdates(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	for _, c := range []struct {
		name, suite, release, offers string
		compliant                    bool
	}{
		{"Debian's security suite", "bookworm-security", "Origin: Debian\nCodename: bookworm-security\n", "ssl 1.0", true},
		{"a private mirror", "patches", "Origin: Ours\n", "bash 1.0", true},
		{"Debian unstable", "unstable", "Origin: Debian\nCodename: sid\n", "libc6 1.0", true},
		{"the previous release", "oldstable", "Origin: Debian\nCodename: bullseye\n", "libc6 0.9", false},
	} {
		t.Run(c.name, func(t *testing.T) {
			h := newAptHost(t, "libc6 1.0", "bash 1.0", "ssl 1.0")
			h.sh("rm etc/apt/sources.list.d/main.list")
			h.publish(c.suite, c.release, c.offers)

			r := h.scan(everyUpdate)

			same(t, "compliant, with the doubt "+r.Doubt(), r.Compliant(), c.compliant)
		})
	}
}

// A host has the distribution without its security suite, and more packages from a vendor that has one.
func TestVendorIsNotTakenForTheDistribution(t *testing.T) {
	t.Parallel()
	h := newAptHost(t, "libc6 1.0", "agent 1.0", "plugin 1.0")
	h.publish("main", "", "libc6 1.0")
	h.publish("acme", "Origin: Acme\n", "agent 1.0", "plugin 1.0")
	h.publish("acme-security", "Origin: Acme\n", "agent 1.0")

	wantUnknown(t, h.scan(""), "no source identifies security updates")
}

// An rpm host's base repository becomes empty, and is then disabled, while another one works.
func TestRPMHostWithoutBaseRepository(t *testing.T) {
	testcheck.Long(t)
	dnfAndZypper(t, func(t *testing.T, osRelease string) {
		h := newRPMHost(t, osRelease, `host,base glibc 1-1
			host,extras tool 1-1; fix Low CVE-2020-2`)
		h.exclude("glibc") // the repository still offers it
		same(t, "doubt with the repository", h.scan(anySecurity).Doubt(), "")

		h.sh("rm -r srv/base/*; createrepo_c -q --no-database srv/base")
		wantUnknown(t, h.scan(anySecurity), noBaseSource, "glibc")

		h.sh("sed -i s/enabled=1/enabled=0/ $(find etc -name base.repo)")
		wantUnknown(t, h.scan(anySecurity), noBaseSource, "glibc")
	})
}
