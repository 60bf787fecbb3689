package patch

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"fleet/node/lib/testcheck"
	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgmanager"
)

func TestUndoApt(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	h := newAptHost(t, "app 1; Depends: lib (= 1)", "lib 1", "cached 1:1", "gone 1", "broken 1")
	h.sh("cp mirror/pool/cached_* var/cache/apt/archives/cached_1%3a1_all.deb")
	h.publish("main", "", "app 1; Depends: lib (= 1)", "lib 1", "broken 1")
	updates := []string{"app 2; Depends: lib (= 2), extra", "lib 2", "extra 2", "cached 1:2", "gone 2", "broken 2; Postinst: exit 1"}
	h.security(updates...)
	h.run(Order{Operation: patchspec.Install, Command: "bad"}, "")

	plan, done := h.patch(debList, Order{Undo: []string{"bad"}}, "")
	same(t, "plan", planned(plan), "downgrade app.all 2 -> 1, downgrade broken.all 2 -> 1, downgrade cached.all 1:2 -> 1:1, downgrade lib.all 2 -> 1")
	same(t, "kept", fmt.Sprint(plan.Plan.Kept, plan.Plan.Added), "[keep gone.all 2 -> 1] [keep extra.all 2]")
	same(t, "result", done.Problem()+done.Remark(true).Left, "gone.all was not undone")
	plan, _ = h.patch(debList, Order{Undo: []string{"bad"}}, "")
	same(t, "second undo", planned(plan), "")

	h.security(append(updates, "broken 3", "gone 3; Depends: lib (>= 2)")...)
	same(t, "on hold, also as a dependency", planned(h.scan("")), "upgrade broken.all 1 -> 3")
	released, _ := h.run(Order{Operation: patchspec.Scan, Release: []string{"cached"}, Hold: []string{"broken.all 9"}}, "")
	same(t, "released", planned(released), "upgrade broken.all 1 -> 3, upgrade cached.all 1:1 -> 1:2")
}

// The bad versions were removed from the mirror before the undo, and its next sync brings them back.
func TestHoldOfWithdrawnVersion(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	h := newAptHost(t, "app 1", "lib 1", "tool 1")
	h.security("tool 2")
	h.run(Order{Operation: patchspec.Scan, Hold: []string{"absent.all 2", "app.all 2", "lib.all 2", "tool.all 9"}}, "")

	released, _ := h.run(Order{Operation: patchspec.Scan, Release: []string{"absent", "lib"}}, "")
	same(t, "released", fmt.Sprint(released.Released), "[lib.all 2]")

	h.security("app 2", "lib 2", "tool 2")
	same(t, "plan", planned(h.scan("")), "upgrade lib.all 1 -> 2, upgrade tool.all 1 -> 2")
}

func TestUndoRPM(t *testing.T) {
	testcheck.Long(t)
	dnfAndZypper(t, func(t *testing.T, osRelease string) {
		h := newRPMHost(t, osRelease, `
			host,updates app 1-1; Requires: lib = 1
			host,updates lib 1-1
			host gone 1-1
			updates app 2-1; Requires: lib = 2; fix Low CVE-2020-1
			updates lib 2-1
			updates gone 2-1; fix Low CVE-2020-2`)
		h.run(Order{Operation: patchspec.Install, Command: "bad"}, anySecurity)
		if !h.suse { // only dnf's cache has this one
			h.sh("mkdir -p var/cache/dnf/x/packages; mv srv/updates/lib-1*.rpm var/cache/dnf/x/packages/lib-1-1.noarch.rpm")
		}
		plan, done := h.patch(rpmList, Order{Undo: []string{"bad"}}, anySecurity)
		same(t, "plan", planned(plan), "downgrade app.noarch 2-1 -> 1-1, downgrade lib.noarch 2-1 -> 1-1")
		same(t, "result", done.Problem()+done.Remark(true).Left, "gone.noarch was not undone")
		same(t, "on hold", planned(h.scan(anySecurity)), "")
	})
}

func TestAbsentVersionIsNotBisected(t *testing.T) {
	w, tries := &worker{failures: map[string]string{}}, 0
	var patches []patchspec.Patch
	for i := range 100 {
		patches = append(patches, patchspec.Patch{Name: fmt.Sprintf("p%d.all", i), Offered: "2"})
	}
	accepted := w.selectFeasible(t.Context(), patches, func(some []patchspec.Patch) error {
		if tries++; slices.ContainsFunc(some, func(p patchspec.Patch) bool { return p.Name == "p7.all" }) {
			return pkgmanager.NewAbsentError(patches[7].Target())
		}
		return nil
	})
	same(t, "accepted, failed and tries", fmt.Sprint(len(accepted), len(w.failures), tries), "99 1 2")
}

// Packages that need each other are retried separately, which must not hide why they failed together.
func TestUndoWithMissingFiles(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	h := newAptHost(t, "app 1; Depends: lib (= 1)", "lib 1")
	h.publish("main", "", "app 1; Depends: lib (= 1)", "lib 1")
	h.sh("rm mirror/pool/*")
	h.security("app 2; Depends: lib (= 2)", "lib 2")
	h.run(Order{Operation: patchspec.Install, Command: "bad"}, "")
	done, _ := h.run(Order{Operation: patchspec.Install, Undo: []string{"bad"}}, "")
	if report := done.Problem(); !strings.Contains(report, "Failed to fetch") || strings.Contains(report, "Depends") || strings.Contains(report, "allow-remove") {
		t.Errorf("the cause is wrong: %s", report)
	}
}

func TestUndoOfMovedFiles(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	old := []string{"tool 1; File: /usr/bin/tool", "split 1; File: /usr/bin/split", "app 1; File: /usr/bin/app", "plain 1"}
	h := newAptHost(t, old...)
	h.publish("main", "", old...)
	h.security("tool 2; Depends: tool-bin", "tool-bin 2; File: /usr/bin/tool; Replaces: other, tool (<< 2)",
		"split 2; Depends: split-bin", "split-bin 2; File: /usr/bin/split; Replaces: split (<< 2); Breaks: split (<< 2)",
		"plain 2; Depends: plain-bin", "plain-bin 2; Replaces: plain (<< 1)")
	h.run(Order{Operation: patchspec.Install, Command: "bad"}, "")
	only, _ := h.run(Order{Operation: patchspec.Scan, Preview: true, Undo: []string{"bad"}, UndoOnly: []string{"tool", "split"}}, "")
	same(t, "plan for some packages", planned(only), "remove split-bin.all 2, downgrade split.all 2 -> 1")

	plan, done := h.patch(debList, Order{Undo: []string{"bad"}}, "")
	same(t, "plan", planned(plan), "downgrade plain.all 2 -> 1, remove split-bin.all 2, downgrade split.all 2 -> 1")
	same(t, "result", done.Problem()+done.Remark(true).Left, "tool.all was not undone")
	wantPart(t, plan.Plan.Kept[0].Reason, "tool-bin.all, which the run added, has taken over")
}

func TestUndoOnlyApt(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	h := newAptHost(t, "app 1; Depends: lib (= 1)", "lib 1", "broken 1", "gone 1")
	h.publish("main", "", "app 1; Depends: lib (= 1)", "lib 1", "broken 1")
	h.security("app 2; Depends: lib (= 2)", "lib 2", "broken 2; Postinst: exit 1", "gone 2")

	preview, _ := h.run(Order{Operation: patchspec.Scan, JSON: true}, "")
	same(t, "irreversible", fmt.Sprint(preview.Plan.Irreversible), "[upgrade gone.all 1 -> 2]")
	h.run(Order{Operation: patchspec.Install, Command: "bad"}, "")

	plan, done := h.patch(debList, Order{Undo: []string{"bad"}, UndoOnly: []string{"broken", "typo"}}, "")
	same(t, "plan", planned(plan), "downgrade broken.all 2 -> 1")
	same(t, "unmatched", fmt.Sprint(plan.Unmatched), "[typo]")
	same(t, "on hold", fmt.Sprint(done.Held), "[broken.all 2]")
	same(t, "kept", len(done.Plan.Kept), 0)
	same(t, "problem", done.Problem(), "")

	plan, _ = h.run(Order{Operation: patchspec.Scan, Preview: true, Undo: []string{"bad"}, UndoOnly: []string{"lib"}}, "")
	same(t, "plan for half of a pair", planned(plan), "")
	wantPart(t, plan.Plan.Kept[0].Reason, "add app to --only")
}

func TestUndoOnlyDnf(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	h := newRPMHost(t, rockyLinux, `
		host,updates app 1-1; Requires: lib = 1
		host,updates lib 1-1
		host,updates tool 1-1
		host gone 1-1
		updates app 2-1; Requires: lib = 2; fix Low CVE-2020-1
		updates lib 2-1
		updates tool 2-1; fix Low CVE-2020-2
		updates gone 2-1; fix Low CVE-2020-3`)

	preview, _ := h.run(Order{Operation: patchspec.Scan, JSON: true}, anySecurity)
	same(t, "irreversible", fmt.Sprint(preview.Plan.Irreversible), "[upgrade gone.noarch 1-1 -> 2-1]")
	h.run(Order{Operation: patchspec.Install, Command: "bad"}, anySecurity)

	// By itself, dnf would downgrade lib along with app.
	done, _ := h.run(Order{Operation: patchspec.Install, Undo: []string{"bad"}, UndoOnly: []string{"tool", "app"}}, anySecurity)
	same(t, "plan", planned(done), "downgrade tool.noarch 2-1 -> 1-1")
	same(t, "problem", done.Problem(), "")
	wantPart(t, done.Plan.Kept[0].Reason, "add lib to --only")
}
