package patch

import (
	"fmt"
	"testing"

	"fleet/node/lib/testcheck"
	"fleet/node/spec/patchspec"
)

// An advisory was issued 14 days ago and saved again yesterday. One of its packages was built a day
// after it was issued, as rebuilders do, and the other one today.
func TestRepublishedAdvisory(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	h := newRPMHost(t, rockyLinux, `host original 1-1
		host added 1-1
		updates original 2-1; fix Critical CVE-2026-1
		updates added 2-1; fix Critical CVE-2026-1`)
	daysAgo := func(days int) int64 { return now().AddDate(0, 0, -days).Unix() }
	h.sh(fmt.Sprintf(`cd srv/updates
		sed -i 's|<issued [^>]*>|<issued date="%d"/><updated date="%d"/>|g' updateinfo.xml
		modifyrepo_c updateinfo.xml repodata
		zcat repodata/*primary.xml.gz | sed '/<name>original</,/<time/s/build="[0-9]*"/build="%d"/' >primary.xml
		modifyrepo_c primary.xml repodata`, daysAgo(14), daysAgo(1), daysAgo(13)))

	r := h.scan("")

	// The default baseline waits for 7 days, which have passed only for the original package.
	same(t, "plan", planned(r), "upgrade original.noarch 1-1 -> 2-1")
	same(t, "withheld", r.Security, patchspec.Withheld{Waiting: 1})
}
