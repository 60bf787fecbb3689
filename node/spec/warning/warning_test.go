package warning

import (
	"cmp"
	"fmt"
	"slices"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

func TestValuesStayText(t *testing.T) {
	want := fleet.Warning{Code: "WindowCannotRun", Message: "window {cause} cannot run: 100%s", Remedy: "fleet window show {cause}", Subject: "{cause}"}
	if got := WindowCannotRun.With("{cause}", "100%s"); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestReference(t *testing.T) {
	page := "\n| Code | Severity | Meaning | Message | Remedy |\n|---|---|---|---|---|\n"
	var last Kind
	for _, k := range slices.SortedStableFunc(slices.Values(catalogue), func(a, b Kind) int { return cmp.Compare(a.Code, b.Code) }) {
		head := fmt.Sprintf("`%s` | %s | %s", k.Code, k.Severity, k.Title)
		if k.Code == last.Code {
			if head = "| |"; k.Title != last.Title {
				t.Errorf("%s is defined twice", k.Code)
			}
		}
		page, last = page+fmt.Sprintf("| %s | `%s` | `%s` |\n", head, k.Text, k.Remedy), k
	}
	testcheck.Generated(t, "../../../docs/reference/warning.md", page)
}

func TestPendingRootKeyCannotBeSilenced(t *testing.T) {
	now := time.Unix(1_800_000_000, 0)
	silence := fleet.Silence{Code: fleet.WarnRootKeyPending, Reason: "expected", Until: fleet.InstantOf(now.Add(time.Hour).UnixNano())}
	if err := CheckSilence(silence, now); fleet.KindOf(err) != fleet.Invalid {
		t.Errorf("a new silence: got %v, want a rejection", err)
	}
	if (Silences{silence}).Hide(fleet.Warning{Code: fleet.WarnRootKeyPending}) {
		t.Error("a stored silence hides the warning")
	}
}
