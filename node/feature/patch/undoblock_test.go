package patch

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"fleet/node/lib/testcheck"
	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgmanager"
)

// upgradeWithoutFleet runs a package manager as a timer would, and returns what is then installed.
func (h *testHost) upgradeWithoutFleet(command, list string) string {
	h.t.Helper()
	h.sh(`env -i PATH="$PATH" APT_CONFIG="$APT_CONFIG" sh -ec '` + command + `'`)
	return strings.ReplaceAll(h.sh(list+" | grep -v ^release | sort"), "\n", ", ")
}

const aptUpgrade = "apt-get update; apt-get -y upgrade"

// An undone update stays out when apt upgrades the host, until it is released or superseded.
func TestUndoBindsApt(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	old := []string{"app 1", "lib 1:1; Architecture: i386", "tool 1", "user 1"}
	h := newAptHost(t, old...)
	h.security("app 2", "lib 1:2; Architecture: i386", "tool 2")
	h.run(Order{Operation: patchspec.Install, Command: "bad"}, "")
	h.run(Order{Operation: patchspec.Install, Undo: []string{"bad"}}, "")

	same(t, "after apt's upgrade", h.upgradeWithoutFleet(aptUpgrade, debList), "app.all 1, lib.i386 1:1, tool.all 1, user.all 1")

	// fleet still sees the fixes, and knows why they and what depends on them are not installed.
	h.security("app 2", "lib 1:2; Architecture: i386", "tool 2", "user 2; Depends: app (>= 2)")
	scan := h.scan("")
	same(t, "missing", scan.Counts[patchspec.Missing], 4)
	wantPart(t, states(scan), "Missing app.all 1 -> 2 Security: "+patchspec.UndoneReason)
	wantPart(t, states(scan), "it would upgrade app.all 1 -> 2, which was "+patchspec.UndoneReason)

	h.security("app 3", "lib 1:2; Architecture: i386", "tool 2")
	h.run(Order{Operation: patchspec.Scan, Release: []string{"tool"}}, "")
	same(t, "after a new version and a release", h.upgradeWithoutFleet(aptUpgrade, debList), "app.all 3, lib.i386 1:1, tool.all 2, user.all 1")

	h.run(Order{Operation: patchspec.Scan, Release: []string{"*"}}, "")
	same(t, "files after the last release", h.sh("ls etc/apt/preferences.d"), "")
}

// The state has a hold from a release that wrote no pins, and the mirror also has an earlier update.
func TestEarlierHoldBindsApt(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	h := newAptHost(t, "app 1", "kept 2", "pinned 1")
	h.security("app 2", "app 3", "kept 2", "pinned 2")
	h.write("/etc/apt/preferences.d/own", "Package: pinned\nPin: version 2\nPin-Priority: -1\n")
	h.write("/state/state.json", `{"Undone": {"app.all": "3", "kept.all": "2"}}`)

	h.run(Order{Operation: patchspec.Scan, Preview: true}, "")
	same(t, "files after a preview", h.sh("ls etc/apt/preferences.d"), "own")

	h.scan("")
	same(t, "after apt's upgrade", h.upgradeWithoutFleet(aptUpgrade, debList), "app.all 1, kept.all 2, pinned.all 1")

	// A pin on the installed version would leave the package without a candidate.
	wantPart(t, h.sh("apt-cache policy kept"), "Candidate: 2")

	// fleet ignores only its own pins.
	wantPart(t, states(h.scan("")), "pinned.all 1 -> 2 Security: "+patchspec.PinnedReason)
}

// An undone update stays out when dnf upgrades the host, until it is released or superseded.
func TestUndoBindsDnf(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	h := newRPMHost(t, rockyLinux, `
		host,updates app 1-1
		host,updates lib 1:1-1
		host,updates tool 1-1
		updates app 2-1; fix Low CVE-2020-1
		updates lib 1:2-1; fix Low CVE-2020-2
		updates tool 2-1; fix Low CVE-2020-3
		later app 3-1; fix Low CVE-2020-4`)
	h.sh("mv etc/yum.repos.d/later.repo .")
	h.run(Order{Operation: patchspec.Install, Command: "bad"}, anySecurity)
	undone, _ := h.run(Order{Operation: patchspec.Install, Undo: []string{"bad"}}, anySecurity)

	same(t, "after dnf's upgrade", h.upgradeWithoutFleet("dnf -y upgrade", rpmList), "app.noarch 1-1, lib.noarch 1:1-1, tool.noarch 1-1")
	same(t, "missing", undone.Counts[patchspec.Missing], 3)
	wantPart(t, states(undone), "Missing app.noarch 1-1 -> 2-1 Security Low: "+patchspec.UndoneReason)

	h.sh("mv later.repo etc/yum.repos.d")
	released, _ := h.run(Order{Operation: patchspec.Scan, Release: []string{"tool"}}, anySecurity)
	same(t, "plan after the release", planned(released), "upgrade app.noarch 1-1 -> 3-1, upgrade tool.noarch 1-1 -> 2-1")
	same(t, "after a new version and a release", h.upgradeWithoutFleet("dnf -y upgrade", rpmList), "app.noarch 3-1, lib.noarch 1:1-1, tool.noarch 2-1")

	// A purge removes what BlockFiles lists.
	for _, path := range pkgmanager.BlockFiles(h.Tools) {
		if err := os.Remove(path); err != nil {
			t.Fatal(err)
		}
	}
	same(t, "files after a purge", h.sh("find plugins -type f"), "")
}

// A hold that cannot reach the other tools is reported, because they would revert the undo.
func TestUnboundHoldIsReported(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	h := newAptHost(t, "app 1")
	h.security("app 2")
	h.sh("mkdir -p etc/apt/preferences.d/00-fleet-undo.pref/in-the-way")

	r, _ := h.run(Order{Operation: patchspec.Scan, Hold: []string{"app.all 2"}}, "")

	wantPart(t, fmt.Sprint(r.Notes), "other tools may install the undone versions")
}

// An upgraded agent finds a hold of the earlier release, and blocks its version before any scan.
func TestAgentBlocksEarlierHolds(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	h := newAptHost(t, "app 1", "tool 1")
	h.security("app 2", "tool 2")
	h.write("/state/state.json", `{"Undone": {"app.all": "2"}}`)

	testcheck.NoError(t, blockEarlierHolds(t.Context(), h.Tools, h.Path("/state")))

	same(t, "after apt's upgrade", h.upgradeWithoutFleet(aptUpgrade, debList), "app.all 1, tool.all 2")
}

// apt prefers a pin in its main file to fleet's, so it would install the undone version.
func TestOutrankedHoldIsReported(t *testing.T) {
	t.Parallel()
	h := newAptHost(t, "app 1", "tool 1")
	h.security("app 2", "tool 2")
	h.write("/etc/apt/preferences", "Package: app\nPin: release a=main-security\nPin-Priority: 900\n")

	r, _ := h.run(Order{Operation: patchspec.Scan, Hold: []string{"app.all 2", "tool.all 2"}}, "")

	same(t, "notes", fmt.Sprint(r.Notes),
		"[other tools may install the undone versions: an earlier pin in /etc/apt/preferences or preferences.d overrides the hold on app]")
	same(t, "after apt's upgrade", h.upgradeWithoutFleet(aptUpgrade, debList), "app.all 2, tool.all 1")

	// The host has every patch now, but its operator believes that the bad version is gone.
	same(t, "notes after the upgrade", fmt.Sprint(h.scan("").Notes), "[undone versions are installed again: app.all 2]")
}

// A second agent on the machine, such as that of "fleet dev", has no holds. Its scan leaves those of the
// first in place, for as long as that agent's state exists.
func TestScanKeepsHoldsOfAnotherAgent(t *testing.T) {
	t.Parallel()
	h := newAptHost(t, "app 1")
	h.security("app 2")
	h.run(Order{Operation: patchspec.Scan, Hold: []string{"app.all 2"}}, "")
	h.write("/second/lock", "")
	scanAsSecond := func() { work(t.Context(), h.Tools, h.agent, Order{Operation: patchspec.Scan, Dir: h.Path("/second")}) }

	scanAsSecond()
	same(t, "files beside the first agent", h.sh("ls etc/apt/preferences.d"), "00-fleet-undo.pref")

	h.sh("rm -r state")
	scanAsSecond()
	same(t, "files without the first agent", h.sh("ls etc/apt/preferences.d"), "")
}
