package cmdenv

import (
	"slices"
	"testing"
)

func TestEachLineIsItsOwnSet(t *testing.T) {
	for text, want := range map[string][]string{
		"h1\nh2,\n":                {"h1,h2"},
		"h1\nh[2-3]&h3\nh4":        {"h[2-3]&h3", "h1,h4"},
		"a*!a1\nb*!b1":             {"a*!a1", "b*!b1"},
		"h[1,\n2 # two\n3]!h2\nh2": {"h[1,2,3]!h2", "h2"},
		"r[1,\n2]n[1,\n2]\nh1":     {"r[1,2]n[1,2],h1"},
		"# nothing\n":              {""},
	} {
		got, err := HostSets([]string{text})
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("%q: got %q, %v; want %q", text, got, err, want)
		}
	}
}
