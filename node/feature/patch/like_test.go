package patch

import (
	"fmt"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

func like(t testing.TB, product string, packages ...string) []string {
	t.Helper()
	entry, err := CarryVersions(PlatformOf(product, packages), "staging", packages)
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

	r, _ := h.run(Order{Operation: Install, Like: like(t, "Debian13", "app.all 2")}, "")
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

func TestPlatformOf(t *testing.T) {
	for product, want := range map[string]string{"RockyLinux9.4": "RockyLinux9/x", "Ubuntu24.04": "Ubuntu24.04/x", "Suse15.6": "Suse15.6/x"} {
		same(t, product, PlatformOf(product, []string{"a.i386 1", "b.x 1", "c.x 1", "d.all 1", "e.all 1", "f.all 1"}), want)
	}
}

func TestReferenceSize(t *testing.T) {
	var packages []string
	for i := range 2000 {
		random := fleet.Sum(fmt.Append(nil, i))
		packages = append(packages, fmt.Sprintf("lib%x-dev.amd64 %d.%d-%d+deb12u1", random[:5], random[5], random[6], random[7]%8))
	}
	if size := len(like(t, "Debian12", packages...)[0]); size > 32<<10 {
		t.Errorf("2,000 packages take %d bytes", size)
	}
	_, err := ParseReference(like(t, "Debian12", strings.Repeat("a", maxReference)+".all 1"), "Debian12/noarch")
	contains(t, fmt.Sprint(err), "exceeds the limit of 2 MiB")
}

func TestReferenceFormat(t *testing.T) {
	r, err := ParseReference([]string{"1\nDebian12/amd64\nweb1\nH4sIAAAAAAAAA0vUS8xNMTNRMLQy0jXmStJL1kvMyVEwAQDn1K0YFwAAAA=="}, "Debian12/amd64")
	testcheck.NoError(t, err)
	same(t, "reference", fmt.Sprint(*r), "{web1 map[a:[{a amd64 1:2-3}] b.c:[{b.c all 4}]]}")
}

func FuzzParseReference(f *testing.F) {
	for _, line := range []string{"g++.all 1:2~a-3", "--purge.all 1", "../a.all 1", "a.all *"} {
		f.Add(like(f, "Debian12", line)[0])
	}
	f.Fuzz(func(t *testing.T, entry string) {
		if r, err := ParseReference([]string{entry}, "Debian12/noarch"); err == nil {
			for _, v := range r.Absent(nil) {
				if v.Name[0] == '-' || strings.ContainsAny(v.Line(), "/*\n") {
					t.Errorf("accepted %q", v)
				}
			}
		}
	})
}
