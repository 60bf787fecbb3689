package patchspec

import (
	"slices"
	"strings"
	"testing"
)

func TestParseNames(t *testing.T) {
	for text, cause := range map[string]string{
		"present -y": "invalid", "present lib*": "invalid", "present ./x.deb": "invalid", "present @core": "invalid", "present ~i": "invalid",
		"present a=": "invalid", "present a=1*": "invalid", "present a/sid": "invalid", "present ,": "at least one",
		"present a=1 a=2": "conflicts", "latest a=1": "requires the state present", "absent fleet": "refusing",
	} {
		state, names, _ := strings.Cut(text, " ")
		if _, err := ParseNames(state, []string{names}); err == nil || !strings.Contains(err.Error(), cause) {
			t.Errorf("%s: %v, want %q", text, err, cause)
		}
	}
}

func FuzzParseNames(f *testing.F) {
	f.Add("g++, libc6:i386=2.36-9+deb12u1\n-y")
	f.Add("a b=1:2~3")
	f.Fuzz(func(t *testing.T, text string) {
		names, _ := ParseNames(Present, []string{text})
		for _, n := range names {
			again, err := ParseNames(Present, []string{n.String()})
			if err != nil || !slices.Equal(again, []Named{n}) || n.Name[0] == '-' || strings.ContainsAny(n.String(), "*?[/ ") {
				t.Fatalf("%q: %v, %v", n, again, err)
			}
		}
	})
}
