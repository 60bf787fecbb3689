package patching

import (
	"testing"

	"fleet/node/spec/patchspec"
)

// A host found nothing missing under a baseline that approves the release's suite. That is believed only
// if its agent knows that rule, or no update is pending.
func TestOlderAgentDoesNotKnowTheReleaseSuite(t *testing.T) {
	index := indexBaselines(nil)
	index.current["own"] = currentBaseline{reference: "own:1", namesRelease: true}

	for _, c := range []struct {
		baseline, suite string
		pending         int
		want            string
	}{
		{"Fleet-DebianUnattendedUpgrades", "", 1, Unknown},
		{"own:1", "", 1, Unknown},
		{"own:1", "", 0, Compliant},
		{"own:1", "bookworm", 1, Compliant},
		{"AWS-DebianDefaultPatchBaseline", "", 1, Compliant},
	} {
		h := &Host{Report: &patchspec.Report{Product: "Debian12", Baseline: c.baseline, ReleaseSuite: c.suite, Pending: c.pending}}

		index.annotate(h, "", freshReports)

		if got := h.Verdict(); got != c.want {
			t.Errorf("%s with suite %q and %d pending: got %s, want %s", c.baseline, c.suite, c.pending, got, c.want)
		}
	}
}
