package failpoint

import (
	"os"
	"regexp"
	"slices"
	"testing"

	"fleet/node/lib/testcheck"
)

// The crash tests iterate over All, so they would skip a point that it omits.
func TestAllListsEveryPoint(t *testing.T) {
	source, err := os.ReadFile("failpoint.go")
	testcheck.NoError(t, err)
	var want []Point
	for _, m := range regexp.MustCompile(`Point = "(.+?)"`).FindAllSubmatch(source, -1) {
		want = append(want, Point(m[1]))
	}
	slices.Sort(want)
	if got := slices.Sorted(slices.Values(All)); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
