package run

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"fleet/node/fleet"
)

func TestEachLine(t *testing.T) {
	long := strings.Repeat("x", maxGrepLine)
	for _, c := range []struct {
		in   string
		want []string
	}{
		{"", nil}, {"a", []string{"1a"}}, {"a\n\nb\n", []string{"1a", "2", "3b"}}, {long + "y\nz", []string{"1" + long, "1y", "2z"}},
		{long + "\nz\n", []string{"1" + long, "2z"}},
	} {
		var got []string
		err := eachLine(strings.NewReader(c.in), func(n int, line []byte) error {
			got = append(got, fmt.Sprintf("%d%s", n, line))
			return nil
		})
		if err != nil || !slices.Equal(got, c.want) {
			t.Errorf("%.20q: got %.60q, %v", c.in, got, err)
		}
	}
}

// Every unsuccessful final state has a remedy.
func TestRemedies(t *testing.T) {
	for s := fleet.Pending; s.Valid(); s++ {
		if _, ok := remedies[s.Details()]; ok != (s.Final() && s != fleet.Success) {
			t.Errorf("%v: advice is %v", s, ok)
		}
	}
}
