package patch

import (
	"strings"
	"testing"

	"fleet/node/lib/testcheck"
)

// A repository has advisories, but none for its update of glibc.
func TestUpdateWithoutAdvisoryIsCounted(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	h := newRPMHost(t, rockyLinux, `host glibc 1-1
		updates glibc 2-1
		host,updates tool 1-1; fix Low CVE-2020-1`)

	r := h.scan("")

	same(t, "compliant", r.Compliant(), true)
	contains(t, strings.Join(r.Notes, "\n"), "no advisory lists 1 pending update, which may include security fixes")
}

// A host has two bug fixes pending, and a security fix that depends on one of them.
func TestUncoveredUpdatesAreCounted(t *testing.T) {
	t.Parallel()
	h := newAptHost(t, "ssl 1.0", "lib 1.0", "tool 1.0")
	h.publish("main", "", "lib 1.1", "tool 1.1")
	h.security("ssl 1.1; Depends: lib (>= 1.1)")

	plan, done := h.patch(debList, Order{}, "")

	// An installation scans twice, and only its last count is true.
	same(t, "notes before", strings.Join(plan.Notes, "\n"), "the baseline does not cover 2 pending updates")
	same(t, "notes after", strings.Join(done.Notes, "\n"), "the baseline does not cover 1 pending update")
	same(t, "notes if the baseline covers all", strings.Join(h.scan(everyUpdate).Notes, "\n"), "")
}
