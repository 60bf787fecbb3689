package awsjson

import (
	"slices"
	"testing"

	"fleet/node/lib/testcheck"
)

func TestTokenContinuesOnlyItsOwnListing(t *testing.T) {
	key := func(s *string) string { return *s }
	_, token, err := Page([]string{"a", "b", "c"}, key, "same", "", 2, 10)
	testcheck.NoError(t, err)
	for listing, want := range map[string][]string{"same": {"c"}, "other": nil} {
		got, next, err := Page([]string{"b", "c"}, key, listing, token, 2, 10) // "a" was deleted
		if !slices.Equal(got, want) || next != "" || (err != nil) != (want == nil) {
			t.Errorf("%s listing: got %v, token %q, %v; want %v", listing, got, next, err, want)
		}
	}
}
