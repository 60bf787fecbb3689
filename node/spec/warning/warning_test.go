package warning

import (
	"cmp"
	"fmt"
	"slices"
	"testing"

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
	testcheck.Generated(t, "../../../docs/reference/warnings.md", page)
}
