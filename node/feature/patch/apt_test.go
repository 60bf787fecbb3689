package patch

import (
	"strings"
	"testing"
	"time"

	"fleet/node/lib/testcheck"
	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgmanager"
)

func TestAptUnusableSources(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	for name, c := range map[string]struct {
		spoil func(h *aptHost)
		want  string
	}{
		"mirror down":          {func(h *aptHost) { h.sh("rm -r mirror/dists/main-security") }, "cannot refresh"},
		"lists never fetched":  {func(h *aptHost) { h.sh("rm -r mirror var/lib/apt/lists/*_*") }, "cannot refresh"},
		"label changed":        {func(h *aptHost) { h.publish("main-security", "Label: New\n", "ssl 1.1") }, "--allow-releaseinfo-change"},
		"misspelled component": {func(h *aptHost) { h.sh("sed -i 's/main$/mian/' etc/apt/sources.list.d/main-security.list") }, "mian"},
		"no sources":           {func(h *aptHost) { h.sh("rm etc/apt/sources.list.d/*") }, "no package source"},
		"no security suite":    {func(h *aptHost) { h.sh("rm etc/apt/sources.list.d/main-security.list") }, "no source identifies security updates"},
		"empty security suite": {func(h *aptHost) { h.publish("main-security", "Label: Old\n") }, "an empty suite does not count"},
		"security suite of a vendor": {func(h *aptHost) {
			h.sh("rm etc/apt/sources.list.d/main-security.list")
			h.publish("vendor-security", "Origin: Vendor\n", "agent 1")
		}, "no source identifies security updates"},
		"security suite of another release": {func(h *aptHost) {
			h.sh("rm etc/apt/sources.list.d/main-security.list")
			h.publish("bullseye-security", "Origin: Debian\nCodename: bullseye-security\n", "ssl 0.9")
		}, "no source identifies security updates"},
	} {
		t.Run(name, func(t *testing.T) {
			h := newAptHost(t, "ssl 1.0")
			h.publish("main-security", "Label: Old\n", "ssl 1.0")
			same(t, "compliant before", h.scan("").Compliant(), true)
			c.spoil(h)
			wantUnknown(t, h.scan(""), c.want)
			h.write(pkgmanager.RebootRequired, "")
			r, restart := h.run(Order{Operation: patchspec.Install, Reboot: true, Restarts: true}, "")
			wantUnknown(t, r, c.want)
			same(t, "reboot", restart, false)
			r, _ = h.run(Order{Operation: patchspec.Finish}, "") // Finish does not refresh the package lists
			wantUnknown(t, r, c.want)
		})
	}
}

func TestAptFixInUnreadSource(t *testing.T) {
	t.Parallel()
	h := newAptHost(t, "ssl 1.0")
	h.security("ssl 1.1")
	h.scan("")
	h.sh("rm -r mirror var/lib/apt/lists/*_*")
	same(t, "states", states(h.scan("")), "Missing ssl.all 1.0 -> 1.1 Security: the sources could not be read")
}

func TestAptExpiredRelease(t *testing.T) {
	t.Parallel()
	h := newAptHost(t, "ssl 1.0")
	h.publish("main-security", "Valid-Until: "+time.Now().Add(-time.Minute).UTC().Format(time.RFC1123)+"\n", "ssl 1.0")
	wantUnknown(t, h.scan(""), "expired")

	// Simulate a Release file that expired after it was downloaded. The expiry must be detected
	// from the stored lists, whatever apt reports.
	h.sh("apt-get update -o Acquire::Check-Valid-Until=false")
	wantUnknown(t, h.scan(""), "expired")
	m, _, err := pkgmanager.Open(h.Tools)
	testcheck.NoError(t, err)
	f, err := m.Inspect(t.Context())
	if err != nil || len(f.Problems) != 1 {
		t.Errorf("look: %+v, %v", f, err)
	}

	h.sh("sed -i 's/trusted=yes/& check-valid-until=no/' etc/apt/sources.list.d/main-security.list")
	if r := h.scan(""); !r.Compliant() || !strings.Contains(strings.Join(r.Notes, ""), "expired") {
		t.Errorf("a snapshot must be compliant with a note: %+v", r)
	}
}

func TestAptMergedSuite(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	h := newAptHost(t, "ssl 1.0", "tool 1.0", "same 1.0")
	h.publish("main", "", "ssl 1.1", "tool 1.1", "same 1.0")
	r := h.scan("")
	wantUnknown(t, r, "no source identifies security updates", "pending updates: 2")
	wantUnknown(t, h.scan("ApprovalRules: [{Repository: main/main}]"), "EnableNonSecurity")
	wantUnknown(t, h.scan("ApprovalRules: [{Repository: mian/main, EnableNonSecurity: true}]"), "no rule of the baseline applies", `"main/main"`)

	_, done := h.patch(debList, Order{Only: []string{"tool"}}, "")
	if done.Problem() != "" || done.Compliant() || len(done.Changes) != 1 {
		t.Errorf("a named patch must install, and the host stay unknown: %+v", done)
	}
	_, remedy, _ := strings.Cut(r.Unknown, "baseline rule ")
	plan, done := h.patch(debList, Order{}, "ApprovalRules: [{Classification: Security}, "+remedy+"]")
	same(t, "plan", planned(plan), "upgrade ssl.all 1.0 -> 1.1")
	same(t, "compliant", done.Compliant(), true)
}

func TestBaselineThatCannotMatch(t *testing.T) {
	t.Parallel()
	h := newAptHost(t, "ssl 1.0")
	h.security("ssl 1.1")
	for rules, want := range map[string]string{
		"ApprovalRules: [{Classification: Securty}]":     `"Securty" is not one of`,
		"ApprovalRules: [{Classification: Enhancement}]": "only as Security or Bugfix",
		"ApprovalRules: [{Classification: []}]":          "at least one value",
		"ApprovalRules: [{Severity: Critical}]":          "DEBIAN packages have no SEVERITY",
		"ApprovalRules: [{Priority: Requird}]":           `"Requird" is not one of`,
		"ApprovalRules: [{Product: Debian11}]":           "applies to Product Debian12",
		"ApprovedPatches: [CVE-2026-1]":                  "no CVE or advisory IDs",
	} {
		wantUnknown(t, h.scan(rules), want)
	}
	same(t, "a wildcard", states(h.scan("ApprovalRules: [{Severity: '*'}]")), "Missing ssl.all 1.0 -> 1.1 Security")
}

// No package in these tests has a Priority field.
func TestAptSecurityVersions(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	h := newAptHost(t, "pinned 1.0", "held 1.0", "moved 1.0", "pruned 1.0", "gone 1.0", "vendor 1.0-1", "backport 1.0", "no 1.0")
	h.write("/etc/apt/preferences", "Package: pinned\nPin: version 1.0\nPin-Priority: 1001\n")
	h.sh("apt-mark hold held")
	stay := []string{"pinned 1.1", "held 1.1", "vendor 1.0-1+deb12u1", "no 1.1"}
	h.security(append(stay, "moved 1.1", "pruned 1.1", "gone 1.1")...)
	h.publish("vendor", "Origin: Vendor\n", "vendor 3.0-1", "gone 3.0")
	h.publish("backports", "NotAutomatic: yes\nButAutomaticUpgrades: yes\n", "backport 2.0")
	same(t, "left out", h.scan("ApprovalRules: [{ApproveAfterDays: 2}]\nRejectedPatches: ['no']").Security, patchspec.Withheld{Waiting: 4, Rejected: 1, Pinned: 2})

	h.security(stay...) // a point release
	h.publish("main", "", "moved 1.1", "pruned 1.2", "backport 1.0")
	plan, done := h.patch(debList, Order{}, "")
	same(t, "plan", planned(plan), "upgrade moved.all 1.0 -> 1.1, upgrade no.all 1.0 -> 1.1, upgrade pruned.all 1.0 -> 1.2, upgrade vendor.all 1.0-1 -> 1.0-1+deb12u1")
	same(t, "after", states(done), "Missing gone.all 1.0 -> 1.1 Security: no source offers the fixed version | Missing held.all 1.0 -> 1.1 Security: held on this host | "+
		"Missing pinned.all 1.0 -> 1.1 Security: pinned on this host | InstalledOther vendor.all 1.0-1+deb12u1 -> 3.0-1 Bugfix: not approved")
}

func TestAptRejections(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	h := newAptHost(t, "app 1.0", "db 1.0-1", "web 1.0")
	h.publish("main", "", "db 2.0-1", "extra 1.0")
	h.security("app 1.1; Depends: db (>= 2)", "web 1.1; Recommends: extra")
	const rules = "ApprovalRules: [{}]\nRejectedPatches: "
	same(t, "allowed as dependencies", planned(h.scan(rules+"[db, extra]")), "upgrade app.all 1.0 -> 1.1, upgrade db.all 1.0-1 -> 2.0-1, install extra.all 1.0, upgrade web.all 1.0 -> 1.1")
	for _, form := range []string{"db", "db.all", "db-2.0", "'db=2.*'"} {
		same(t, form, planned(h.scan(rules+"["+form+", extra]\nRejectedPatchesAction: BLOCK")), "upgrade web.all 1.0 -> 1.1")
	}
	_, done := h.patch(debList, Order{}, rules+"[db=2.0-1, extra]\nRejectedPatchesAction: BLOCK")
	same(t, "problem", done.Problem(), "app.all: it would upgrade db.all 1.0-1 -> 2.0-1, which is rejected")
	same(t, "packages", h.sh(debList), "app.all 1.0\ndb.all 1.0-1\nweb.all 1.1")
}

func TestAptRemovalsAndMarks(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	const amd64, i386 = "; Architecture: amd64; Multi-Arch: same", "; Architecture: i386; Multi-Arch: same"
	h := newAptHost(t, "app 1.0; Depends: lib", "lib 1.0"+amd64, "lib 1.0"+i386, "old 1.0"+amd64, "unused 1.0", "data 1.0; Architecture: amd64")
	h.sh("apt-mark auto lib unused")
	h.write("/etc/apt/apt.conf.d/remove", `APT::Get::AutomaticRemove "true";`)
	h.security("app 1.1; Depends: lib; Conflicts: old", "lib 1.1"+amd64, "lib 1.1"+i386, "data 1.1")
	plan, done := h.patch(debList, Order{}, "")
	same(t, "plan", planned(plan), "upgrade data.all 1.0 -> 1.1, upgrade lib.amd64 1.0 -> 1.1, upgrade lib.i386 1.0 -> 1.1")
	same(t, "problem", done.Problem(), "app.all: it would remove old.amd64 1.0; to allow that, add --allow-remove old")
	plan, done = h.patch(debList, Order{Removable: []string{"old"}}, "")
	same(t, "plan", planned(plan), "upgrade app.all 1.0 -> 1.1, remove old.amd64 1.0")
	same(t, "compliant", done.Compliant(), true)
	same(t, "automatic", h.sh("apt-mark showauto"), "lib\nunused")
}

// What happens between the plan and the installation cannot widen the installation.
func TestInstallKeepsToThePlan(t *testing.T) {
	t.Parallel()
	h := newAptHost(t, "app 1.0", "lib 1.0", "web 1.0")
	h.security("app 1.1; Depends: lib", "web 1.1")
	r, _ := h.run(Order{Operation: patchspec.Install, Before: []string{h.Find("dpkg") + " -P lib"}}, "")
	same(t, "problem", r.Problem(), "app.all: it would install lib.all 1.0, which is not in the plan")
	same(t, "packages", h.sh(debList), "app.all 1.0\nweb.all 1.1")
	if len(r.Changes) != 2 || r.Changes[0].Result() != "Failed" || r.Changes[1].Result() != "Success" {
		t.Errorf("record: %+v", r.Changes)
	}
}

func TestOnlyThatMatchesNothing(t *testing.T) {
	t.Parallel()
	h := newAptHost(t, "openssl 1.0", "current 1.0")
	h.security("openssl 1.1")
	h.write(pkgmanager.RebootRequired, "")
	h.sh("dpkg --unpack mirror/pool/current_*")
	for _, name := range []string{"opnessl", "CVE-2026-1"} {
		r, restart := h.run(Order{Operation: patchspec.Install, Only: []string{name}, Reboot: true, Restarts: true}, "")
		if restart || len(r.Changes) > 0 || strings.Join(r.Unmatched, ",") != name {
			t.Errorf("%s: reboot %v, report %+v", name, restart, r)
		}
	}
	same(t, "still to repair", strings.Join(h.scan("").Plan.Repair, ","), "current.all")
	r, _ := h.run(Order{Operation: patchspec.Install, Only: []string{"current"}}, "")
	same(t, "an up-to-date package", r.Problem()+strings.Join(r.Unmatched, ","), "")
}

// The plan has the same phased updates as apt-get upgrade.
func TestAptPhasedUpdates(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	const phased = "; Phased-Update-Percentage: "
	installed, updates := []string{"later 1", "plain 1", "stopped 1"}, []string{"later 3" + phased + "0", "plain 2", "stopped 2" + phased + "0"}
	for _, name := range strings.Fields("a b c d e f") {
		installed, updates = append(installed, name+" 1"), append(updates, name+" 2"+phased+"50")
	}
	h := newAptHost(t, installed...)
	h.publish("main-updates", "", updates...)
	h.security("later 2")
	const all = "ApprovalRules: [{EnableNonSecurity: true}]"
	for _, setting := range []string{`APT::Get::Always-Include-Phased-Updates "true";`, `APT::Get::Never-Include-Phased-Updates "true";`, ""} {
		// apt does not phase updates in a chroot.
		h.write("/etc/apt/apt.conf.d/phasing", `Dir::Bin::ischroot "/bin/false"; APT::Machine-ID "0123456789abcdef0123456789abcdef"; `+setting)
		r := h.scan(all)
		want := h.sh(`apt-get -s upgrade | sed -n 's/^Inst \(\S*\) \[1\] (\(\S*\).*/upgrade \1.all 1 -> \2/p' | sort`)
		same(t, "plan with "+setting, planned(r), strings.ReplaceAll(want, "\n", ", "))
		same(t, "deferred with "+setting, !strings.Contains(want, "stopped"), !strings.Contains(setting, "Always"))
		same(t, "note with "+setting, strings.Contains(strings.Join(r.Notes, ""), "phased"), !strings.Contains(setting, "Always"))
	}
	_, done := h.patch(debList, Order{}, all)
	same(t, "compliant", done.Compliant(), true)
	h.security("stopped 2" + phased + "0")
	same(t, "a security fix", planned(h.scan(all)), "upgrade stopped.all 1 -> 2")
}

// apt 3.1 has a new default solver, which explains failures on stderr and protects manually
// installed packages. It is optional in apt 3.0.
func TestAptSolvers(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	h := newAptHost(t, "app 1.0", "old 1.0", "web 1.0; Depends: lib", "lib 1.0", "tool 1.0")
	if h.sh(`dpkg --compare-versions "$(apt-get -v | awk '{print $2; exit}')" lt 3.0 || echo new`) != "" {
		h.write("/etc/apt/apt.conf.d/solver", `APT::Solver "3.0";`)
	}
	h.security("app 1.1; Conflicts: old", "web 1.1; Depends: lib (>= 1.1)", "lib 1.1", "tool 1.1; Depends: healthy, middle", "healthy 1", "middle 1; Depends: absent")
	const rules = "ApprovalRules: [{}]"
	r := h.scan(rules)
	for _, want := range []string{"it would remove old.all 1.0; to allow that, add --allow-remove old", "middle"} {
		if !strings.Contains(states(r), want) || strings.Contains(states(r), "healthy") {
			t.Errorf("got %s\nwant %q, and nothing about healthy", states(r), want)
		}
	}
	plan, _ := h.patch(debList, Order{Removable: []string{"old"}}, rules)
	same(t, "plan", planned(plan), "upgrade app.all 1.0 -> 1.1, upgrade lib.all 1.0 -> 1.1, remove old.all 1.0, upgrade web.all 1.0 -> 1.1")
}
