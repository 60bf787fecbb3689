package patch

import (
	"fmt"
	"strings"
	"testing"

	"fleet/node/lib/testcheck"
	"fleet/node/spec/patchspec"
)

func like(t testing.TB, product string, packages ...string) []string {
	t.Helper()
	entry, err := patchspec.CarryVersions(patchspec.PlatformOf(product, packages), "staging", packages)
	testcheck.NoError(t, err)
	return []string{entry}
}

func contains(t *testing.T, got string, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if !strings.Contains(got, text) {
			t.Errorf("%q does not contain %q", got, text)
		}
	}
}

func TestLike(t *testing.T) {
	t.Parallel()
	h := newAptHost(t, "app 1", "ahead 3", "own 1", "gone 1", "banned 1", "strict 1", "base 1")
	h.security("app 2; Depends: lib", "app 3", "lib 1", "lib 2", "ahead 2", "own 2", "gone 3", "banned 2", "extra 1", "strict 2; Depends: base (>= 2)", "base 2")

	r, _ := h.run(Order{Operation: patchspec.Install, Like: like(t, "Debian13", "app.all 2")}, "")
	contains(t, r.Problem(), "this host runs Debian12/noarch, but the reference hosts run Debian13/noarch")
	same(t, "changes on another release", len(r.Changes), 0)

	o := Order{Like: like(t, "Debian12", "app.all 2", "lib.all 1", "ahead.all 2", "gone.all 2", "banned.all 2", "extra.all 1", "strict.all 2", "base.all 1")}
	plan, done := h.patch(debList, o, anySecurity+"RejectedPatches: [banned]")
	same(t, "plan", planned(plan), "upgrade app.all 1 -> 2, install lib.all 1")
	contains(t, states(done), "Missing app.all 2 -> 3", "Failed gone.all 1 -> 2", "no source or peer offers 2", "banned.all 1 -> 2 Security: rejected",
		"Failed strict.all", "upgrade base.all 1 -> 2, but the version on staging is 1")
	contains(t, fmt.Sprint(done.Notes), "keeps them: gone.all", "not downgraded: ahead.all", "not selected for an update: own.all")
}

func TestLikeInstallsBackports(t *testing.T) {
	t.Parallel()
	h := newAptHost(t, "app 1", "excluded 1", "frozen 1", "other 1")
	h.security("other 2")
	h.publish("main-backports", "NotAutomatic: yes\nButAutomaticUpgrades: yes\n", "app 2~bpo", "excluded 2", "frozen 2")
	h.write("/etc/apt/preferences", "Package: excluded\nPin: version 2\nPin-Priority: -1\n\nPackage: frozen\nPin: version 1\nPin-Priority: 1001\n")
	plan, done := h.patch(debList, Order{Like: like(t, "Debian12", "app.all 2~bpo", "excluded.all 2", "frozen.all 2")}, anySecurity)
	same(t, "plan", planned(plan)+done.Problem(), "upgrade app.all 1 -> 2~bpo")
	contains(t, states(done), "Missing excluded.all", "Missing frozen.all")
}
