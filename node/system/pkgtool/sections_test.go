package pkgtool

import (
	"strings"
	"testing"
)

func baseURL(text string) string {
	values := map[[2]string]string{}
	parseSections(text, values)
	return Section(values, "repo", []string{"baseurl"})["baseurl"]
}

func TestContinuationLines(t *testing.T) {
	for text, want := range map[string]string{
		"[repo]\nbaseurl = a\nname=n":             "a",
		"[repo]\r\nbaseurl=\r\n\ta\r\n":           "a",
		"[repo]\nbaseurl=a\n# old\n  b?x=1\nc=d":  "a b?x=1",
		"[repo]\nbaseurl=a\ngpgkey=k\n  l":        "a",
		"[other]\nbaseurl=a\n[repo]\n  baseurl=b": "b",
	} {
		if got := baseURL(text); got != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}

// An export writes these values into a file of its own, where a line break would start a setting.
func FuzzParseSections(f *testing.F) {
	f.Add("[repo]\nbaseurl=a\n b\n\n[")
	f.Fuzz(func(t *testing.T, text string) {
		if got := baseURL(text); strings.Contains(got, "\n") {
			t.Errorf("%q has several lines", got)
		}
	})
}
