package paramstore

import (
	"slices"
	"testing"
)

func TestSpellings(t *testing.T) {
	for name, want := range map[string][]string{
		"db": {"db", "/db"}, "/db": {"/db", "db"}, " /app/db ": {"/app/db"},
		"": nil, "a b": nil, "app/db": nil, "/app//db": nil, "/app/": nil, "db:1": nil,
	} {
		if got, err := Spellings(name); (err != nil) != (want == nil) || err == nil && !slices.Equal(got, want) {
			t.Errorf("%q: got %q, %v; want %q", name, got, err, want)
		}
	}
}
