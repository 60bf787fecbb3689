package patch

import (
	"fmt"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"fleet/node/lib/testcheck"
	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgmanager"
)

func TestRPMTransaction(t *testing.T) {
	testcheck.Long(t)
	dnfAndZypper(t, func(t *testing.T, osRelease string) {
		long := "long" + strings.Repeat("-name", 16)
		h := newRPMHost(t, osRelease, `
			host ten 1.0-8
			updates ten 1.0-9; fix Low CVE-2020-9
			updates ten 1.0-10; fix Critical CVE-2020-10
			host pruned 1.0-1
			pruned pruned 1.1-1; fix Medium CVE-2020-11
			updates pruned 1.2-1
			host absent 1-1
			pruned absent 2-1; fix Low CVE-2020-12
			host old 1-1
			updates new 2-1; Obsoletes: old < 2; Provides: old; fix Low CVE-2020-13
			host app 2-1
			updates app 1:1-1; Requires: dep >= 2; Recommends: `+long+`; Obsoletes: merged; fix Low CVE-2020-14
			host merged 1-1
			host dep 1-1
			updates dep 2-1
			updates `+long+` 1-1
			host arch 1-1; native
			updates arch 2-1; fix Low CVE-2020-15
			host held 1-1
			updates held 2-1; fix Low CVE-2020-16
			host,first ranked 1-1
			updates ranked 2-1; fix Low CVE-2020-17
			host tool 1-1; Vendor: Other
			first tool 2-1; Vendor: Other
			updates user 1-1; Requires: lib
			first lib 1-1
			pruned lib 2-1; fix Low CVE-2020-18`)
		h.repo("first", "first", "priority=10")
		h.exclude("held")
		install, automatic := "dnf -y install user", "dnf -qC repoquery --installed --qf '%{name} %{reason}' | sed -n 's/ dependency$//p'"
		if h.suse {
			install, automatic = "zypper -n install user", "cat var/lib/zypp/AutoInstalled"
		}
		h.sh(install + "; cp built/noarch/lib-2* srv/first; createrepo_c -q srv/first")
		h.indexes.Store(0)
		plan, done := h.patch(rpmList, Order{}, anySecurity)
		h.lines(planned(plan), ", ", `
			upgrade app 2-1 -> 1:1-1
			upgrade arch 1-1 -> 2-1
			upgrade dep 1-1 -> 2-1
			upgrade lib 1-1 -> 2-1
			install `+long+` 1-1
			remove merged 1-1
			install new 2-1
			remove old 1-1
			upgrade pruned 1.0-1 -> 1.2-1
			upgrade ten 1.0-8 -> 1.0-10`)
		for _, want := range []string{"1.0-8 -> 1.0-10 Security Critical", "1.0-1 -> 1.2-1 Security Medium", "Missing old.noarch 1-1 -> new.noarch 2-1 Security"} {
			wantPart(t, states(plan), want)
		}
		h.lines(states(done), " | ", `
			Missing absent 1-1 -> 2-1 Security Low: no source offers the fixed version
			Missing held 1-1 -> 2-1 Security Low: held on this host
			Missing ranked 1-1 -> 2-1 Security Low: pinned on this host
			InstalledOther tool 1-1 -> 2-1: not approved`)
		same(t, "problem", done.Problem(), "")
		wantPart(t, fmt.Sprint(done.Notes), `third-party packages are not assessed`)
		wantPart(t, h.sh(automatic), "lib")
		if !h.suse {
			same(t, "refreshes for a plan and an installation", h.indexes.Load(), 2)
		}
	})
}

func wantPart(t *testing.T, got, want string) {
	t.Helper()
	if !strings.Contains(got, want) {
		t.Errorf("got %q, want it to contain %q", got, want)
	}
}

func TestRPMBlock(t *testing.T) {
	testcheck.Long(t)
	dnfAndZypper(t, func(t *testing.T, osRelease string) {
		h := newRPMHost(t, osRelease, `
			host app 1-1
			updates app 2-1; Requires: db >= 2; fix Low CVE-2020-1
			host db 1-1
			updates db 2-1
			host web 1-1
			updates web 2-1; Recommends: byname bynevra bycve; fix Low CVE-2020-2
			updates byname 1-1
			updates bynevra 3:1-1
			updates bycve 1-1; fix Low CVE-2020-3`)
		r, _ := h.run(Order{Operation: patchspec.Install}, anySecurity+"RejectedPatchesAction: BLOCK\nRejectedPatches: [db-2-1.noarch, byname, 'bynevra-3:1-1.noarch', CVE-2020-3]\n")
		h.lines(h.sh(rpmList+" | sort"), "\n", "app 1-1\ndb 1-1\nrelease.native 9-1\nweb 2-1")
		same(t, "problem", r.Problem(), "app.noarch: it would upgrade db.noarch 1-1 -> 2-1, which is rejected")
	})
}

// The dependency is taken in its approved version, not in the newest. The mirror is a folder.
func TestRPMOnlyWithConflict(t *testing.T) {
	testcheck.Longest(t)
	dnfAndZypper(t, func(t *testing.T, osRelease string) {
		h := newRPMHost(t, osRelease, `
			host app 1-1
			updates app 2-1; Conflicts: rival; Requires: db >= 2; fix Low CVE-2020-1
			host rival 1-1
			host db 1-1
			updates db 2-1
			updates db 3-1`)
		h.sh(`find etc -name updates.repo | xargs sed -i "s|http://.*/|file://$PWD/srv/|"`)
		const rules = "ApprovedPatches: [db-2-1]\n"
		o := Order{Operation: patchspec.Install, Only: []string{"CVE-2020-1"}}
		r, _ := h.run(o, rules)
		wantPart(t, r.Problem(), "--allow-remove rival")
		o.Removable = []string{"rival"}
		for _, want := range []string{"upgrade app 1-1 -> 2-1\nupgrade db 1-1 -> 2-1\nremove rival 1-1", ""} {
			r, _ = h.run(o, rules)
			h.lines(planned(r), ", ", want)
			same(t, "problem", r.Problem()+strings.Join(r.Unmatched, ""), "")
			h.lines(h.sh(rpmList+" | sort"), "\n", "app 2-1\ndb 2-1\nrelease.native 9-1")
		}
	})
}

func TestRPMEvidence(t *testing.T) {
	testcheck.Long(t)
	dnfAndZypper(t, func(t *testing.T, osRelease string) {
		h := newRPMHost(t, osRelease, "host app 1-1\nplain app 2-1\nhost late 1-1\npruned late 2-1\nupdates other 1-1; fix Low CVE-2020-1")
		wantUnknown(t, h.scan(""), `no source identifies security updates in ["plain"] (pending updates: 1)`)
		h.sh("cp -r srv/plain srv/moved; cp built/noarch/late-2* srv/plain; createrepo_c -q srv/plain")
		h.repo("updates", "moved", "skip_if_unavailable=1") // the cached advisories no longer count
		wantUnknown(t, h.scan(""), "pending updates: 2", `{Repository: ["plain", "updates"], EnableNonSecurity: true}`)
		h.sh("rpm -U built/noarch/app-2*; rm etc/*/plain.repo || rm etc/*/*/plain.repo")
		h.mirror.Close()
		wantUnknown(t, h.scan("ApprovalRules: [{Repository: updates, EnableNonSecurity: true}]"), "cannot refresh", "updates")

		h.sh("dd if=/dev/zero of=var/lib/rpm/rpmdb.sqlite bs=4096 seek=1 count=1 conv=notrunc; rpm -qa")
		m, _, err := pkgmanager.Open(h.Tools)
		testcheck.NoError(t, err)
		_, err = m.Installed(t.Context())
		wantPart(t, fmt.Sprint(err), "cannot read the rpm database")
	})
}

// TestRPMDifferential compares fleet with the package manager on generated repositories.
// FLEET_SEED sets the first seed, and FLEET_ROUNDS how many are tried.
func TestRPMDifferential(t *testing.T) {
	testcheck.Longest(t)
	number := func(name string) uint64 {
		if n, err := strconv.ParseUint(os.Getenv(name), 10, 64); err == nil {
			return n
		}
		return 1
	}
	dnfAndZypper(t, func(t *testing.T, osRelease string) {
		for round := range number("FLEET_ROUNDS") {
			seed := number("FLEET_SEED") + round
			t.Run(fmt.Sprint("seed", seed), func(t *testing.T) {
				packages, held := generateRPMs(seed)
				h := newRPMHost(t, osRelease, packages)
				before := h.insecure()
				h.exclude(held...)
				plan, done := h.patch(rpmList, Order{}, anySecurity)
				same(t, "problem", done.Problem(), "")
				if len(before) == 0 || len(plan.Plan.Steps) == 0 {
					t.Error("nothing to compare")
				}
				for _, name := range before {
					if !slices.ContainsFunc(plan.Of(patchspec.Missing), func(p patchspec.Patch) bool {
						return p.Name == name+".noarch" && p.Classification == patchspec.SecurityClass
					}) {
						t.Errorf("the security update of %s is unreported", name)
					}
				}
				for _, name := range h.insecure() {
					if !slices.ContainsFunc(done.Of(patchspec.Missing), func(p patchspec.Patch) bool {
						return p.Name == name+".noarch" && (p.Reason == patchspec.UnavailableReason || p.Reason == patchspec.HeldReason && slices.Contains(held, name))
					}) {
						t.Errorf("%s still has a security update", name)
					}
				}
				if t.Failed() {
					t.Logf("%sheld: %v\nbefore: %s\nafter: %s", packages, held, states(plan), states(done))
				}
			})
		}
	})
}

// insecure lists the generated packages for which the package manager has a security update.
func (h *rpmHost) insecure() []string {
	script := "dnf -q --disableexcludes=all check-update --security || test $? = 100"
	if h.suse {
		script = "zypper -nq list-patches --category security"
	}
	return regexp.MustCompile(`\bp[0-9]{2}\b`).FindAllString(h.sh(script), -1)
}

func generateRPMs(seed uint64) (packages string, held []string) {
	r := rand.New(rand.NewPCG(seed, 0))
	versions := []string{"1.0~rc1-1", "1.0-8", "1.0-9", "1.0-10", "1.0-10.el9_1", "1.0^git1-1", "1.9-1", "1.10-1", "1:0.5-1", "1:0.10-1", "10:0.1-1"}
	packages, held = "updates,extra other 1-1; fix Low CVE-0\n", []string{"other"}
	for i := range 20 {
		name, picks := fmt.Sprintf("p%02d", i), r.Perm(len(versions))[:2+r.IntN(3)]
		slices.Sort(picks)
		own, needs := r.IntN(len(picks)-1), ""
		switch r.IntN(7) {
		case 0:
			held = append(held, name)
		case 1:
			packages += fmt.Sprintf("updates new%d 1-1; Obsoletes: %s <= %s; fix Low CVE-%[1]d-new\n", i, name, versions[picks[r.IntN(len(picks))]])
		case 2:
			packages += fmt.Sprintf("host lib%d 1-1\nextra lib%[1]d 2-1\n", i)
			needs = fmt.Sprintf("; Requires: lib%d >= 2", i)
		case 3:
			packages += fmt.Sprintf("updates weak%d 1-1\n", i)
			needs = fmt.Sprintf("; Recommends: weak%d", i)
		}
		for j, v := range picks {
			place, tags := []string{"updates", "extra", "updates,extra", "pruned"}[r.IntN(4)], needs
			if j == own {
				place, tags = place+",host", ""
			}
			if r.IntN(2) == 0 {
				tags += fmt.Sprintf("; fix Important CVE-%s-%d", name, j)
			}
			packages += fmt.Sprintf("%s %s %s%s\n", place, name, versions[v], tags)
		}
	}
	return packages, held
}
