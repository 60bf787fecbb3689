package personname

import "testing"

func TestMatches(t *testing.T) {
	for _, c := range []struct {
		name, typed string
		want        bool
	}{
		{"dev@corp", "dev", true},
		{"dev@corp", "DEV@Corp", true},
		{"Dev", "dev", true},
		{"kim@example.com@corp", "kim", true},
		{"kim@example.com@corp", "kim@example.com", true},
		{"dev-0123456789@corp", "dev", true},
		{"dev-ops@corp", "dev", false},
		{"dev-ops-0123456789@corp", "dev", false},
		{"devon@corp", "dev", false},
		{"dev@corporate", "dev@corp", false},
		{"dev@corp", "corp", false},
		{"dev", "dev@corp", false},
		{"", "", false},
	} {
		if got := Matches(c.name, c.typed); got != c.want {
			t.Errorf("Matches(%q, %q) = %t", c.name, c.typed, got)
		}
	}
}
