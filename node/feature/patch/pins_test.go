package patch

import (
	"strings"
	"testing"

	"fleet/node/lib/testcheck"
	"fleet/node/spec/patchspec"
)

func TestAssociationPins(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	h := newAptHost(t, "app 1", "lib 1", "behind 1", "free 1")
	h.security("app 2; Depends: lib (>= 2)", "lib 2", "behind 2", "free 2")
	pins := []patchspec.Pin{
		{Package: patchspec.Named{Name: "lib", Version: "1"}, Association: "shop"},
		{Package: patchspec.Named{Name: "behind", Version: "2"}, Association: "shop"},
	}

	plan, done := h.patch(debList, Order{Pins: pins}, "")
	same(t, "plan", planned(plan), "upgrade behind.all 1 -> 2, upgrade free.all 1 -> 2")
	same(t, "withheld fixes", done.Security.Pinned, 1)
	same(t, "compliant", done.Compliant(), false)
	if got := states(done); strings.Count(got, "pinned to 1 by association shop") != 2 {
		t.Errorf("the pin must be the reason for both lib and app: %s", got)
	}
}
