package patch

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"fleet/node/lib/testcheck"
	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgmanager/pkgtest"
)

// backdate publishes a suite again, as of some days ago.
func (h *aptHost) backdate(suite string, days int) {
	date := now().AddDate(0, 0, -days).Format(time.RFC1123)
	h.sh(fmt.Sprintf("sed -i 's/^Date:.*/Date: %s/' mirror/dists/%s/Release; rm -rf var/cache/fleet", date, suite))
	h.signSuite(suite, "test@", "key.asc")
}

func TestStaleAptMirror(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	pkgtest.NeedPrograms(t, "gpg", "gpgv")
	h := newAptHost(t, "app 1")
	h.signingKey()
	h.security("app 1")
	h.backdate("main", 700) // the suite of a release never changes

	for _, c := range []struct {
		days             int
		stale, compliant bool
	}{
		{days: 5, compliant: true},
		{days: 15, stale: true, compliant: true},
		{days: 40, stale: true},
	} {
		h.backdate("main-security", c.days)
		snapshot := h.serveSnapshot(h.downloadIndexes(), "/mirror/pool/*")
		r, _ := h.run(Order{Operation: patchspec.Scan, Snapshot: snapshot}, "")

		what := fmt.Sprintf("after %d days (%q, %q)", c.days, r.Notes, r.Doubt())
		same(t, "stale "+what, strings.Contains(fmt.Sprint(r.Notes), "looks stale"), c.stale)
		same(t, "compliant "+what, r.Compliant(), c.compliant)
	}
}

func TestStaleDnfMirror(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	h := newRPMHost(t, rockyLinux, `host,updates glibc 1-1; fix Low CVE-2020-1
		host,vendor tool 1-1; fix Low CVE-2020-2`)
	dateAdvisories := func(repo string, daysAgo int) {
		h.sh(fmt.Sprintf(`cd srv/%s; sed -i 's/date="[0-9]*"/date="%d"/' updateinfo.xml; modifyrepo_c updateinfo.xml repodata`,
			repo, now().AddDate(0, 0, -daysAgo).Unix()))
	}

	dateAdvisories("updates", 25)
	dateAdvisories("vendor", 0)
	contains(t, fmt.Sprint(h.scan(anySecurity).Notes), "updates looks stale")

	dateAdvisories("updates", 15)
	dateAdvisories("vendor", 700)
	same(t, "a quiet vendor is stale", strings.Contains(fmt.Sprint(h.scan(anySecurity).Notes), "stale"), false)
}
