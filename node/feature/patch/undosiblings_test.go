package patch

import (
	"strings"
	"testing"

	"fleet/node/lib/testcheck"
	"fleet/node/spec/patchspec"
)

// libc can go back only with the packages that need its exact version. Without them, apt would
// remove those and what depends on them.
func TestUndoOnlyNamesSiblings(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	h := newAptHost(t, "libc 1", "libc-bin 1; Depends: libc (= 1)", "libc-dev 1; Depends: libc-bin (= 1)", "libc-doc 1",
		"addon 5; Depends: libc", "aardvark 1; Depends: libc-dev", "web 7; Depends: libc-bin")
	h.security("libc 2", "libc-bin 2; Depends: libc (= 2)", "libc-dev 2; Depends: libc-bin (= 2)", "libc-doc 2",
		"addon 6; Depends: libc (>= 2)", "web 8; Depends: libc-bin")
	h.run(Order{Operation: patchspec.Install, Command: "bad"}, "")
	undo := Order{Operation: patchspec.Scan, Preview: true, Undo: []string{"bad"}, UndoOnly: []string{"libc"}}

	alone, _ := h.run(undo, "")

	// libc-doc and web work with either version, so they keep their updates.
	const siblings = "addon,libc-bin,libc-dev"
	wantPart(t, alone.Plan.Kept[0].Reason, "add "+siblings+" to --only")
	same(t, "siblings", strings.Join(alone.Plan.Siblings, ","), siblings)

	undo.UndoOnly = strings.Split("libc,"+siblings, ",")
	together, _ := h.patch(debList, undo, "")
	same(t, "plan with the siblings", planned(together),
		"downgrade addon.all 6 -> 5, downgrade libc-bin.all 2 -> 1, downgrade libc-dev.all 2 -> 1, downgrade libc.all 2 -> 1")
}

// A package that was installed after the run needs the new version. An undo has no flag to remove it.
func TestUndoNeverAdvisesAllowRemove(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	h := newAptHost(t, "lib 1")
	h.security("lib 2", "later 1; Depends: lib (>= 2)")
	h.run(Order{Operation: patchspec.Install, Command: "bad"}, "")
	h.sh("apt-get -y install later")

	plan, _ := h.run(Order{Operation: patchspec.Scan, Preview: true, Undo: []string{"bad"}}, "")

	same(t, "reason", plan.Plan.Kept[0].Reason, "cannot undo: it would remove later.all 1; remove or downgrade that package by hand, and undo again")
}
