package patch

import (
	"strings"
	"testing"

	"fleet/node/spec/definition"
)

// predefinedRules returns the rules of a predefined baseline, as testHost.scan takes them.
func predefinedRules(t *testing.T, name string) string {
	t.Helper()
	content, _ := definition.PredefinedBaseline(name)
	_, rules, found := strings.Cut(string(content), "ApprovalRules:")
	if !found {
		t.Fatalf("got no rules for the baseline %s", name)
	}
	return "ApprovalRules:" + rules
}

// A host has one update in each kind of suite. Stock unattended-upgrades takes the release and its
// security suite, but neither the -updates suite nor a vendor's that is named after the release.
func TestUnattendedUpgradesBaseline(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		baseline, osRelease string
		suites              [3][2]string // the release, its security suite and its updates: name and fields
	}{
		{"Fleet-DebianUnattendedUpgrades", "ID=debian\nVERSION_ID=12\nVERSION_CODENAME=bookworm\n", [3][2]string{
			{"oldstable", "Origin: Debian\nCodename: bookworm\n"},
			{"oldstable-security", "Origin: Debian\nCodename: bookworm-security\n"},
			{"oldstable-updates", "Origin: Debian\nCodename: bookworm-updates\n"},
		}},
		{"Fleet-UbuntuUnattendedUpgrades", "ID=ubuntu\nVERSION_ID=24.04\nVERSION_CODENAME=noble\n", [3][2]string{
			{"noble", "Origin: Ubuntu\nCodename: noble\n"},
			{"noble-security", "Origin: Ubuntu\nCodename: noble\n"},
			{"noble-updates", "Origin: Ubuntu\nCodename: noble\n"},
		}},
	} {
		t.Run(c.baseline, func(t *testing.T) {
			h := newAptHost(t, "point 1", "secure 1", "early 1", "vendor 1")
			h.write("/etc/os-release", c.osRelease)
			h.sh("rm etc/apt/sources.list.d/main.list")
			for i, update := range []string{"point 2", "secure 2", "early 2"} {
				h.publish(c.suites[i][0], c.suites[i][1], update)
			}
			h.publish("bookworm", "Origin: Vendor\nCodename: bookworm\n", "vendor 2")
			rules := predefinedRules(t, c.baseline)

			same(t, "plan", planned(h.scan(rules)), "upgrade point.all 1 -> 2, upgrade secure.all 1 -> 2")
			same(t, "plan of the default baseline", planned(h.scan("")), "upgrade secure.all 1 -> 2")

			// Point releases come months late, so they do not replace the security suite.
			h.sh("rm etc/apt/sources.list.d/*-security.list etc/apt/sources.list.d/*-updates.list etc/apt/sources.list.d/bookworm.list")
			wantUnknown(t, h.scan(rules), "no source identifies security updates")
		})
	}
}
