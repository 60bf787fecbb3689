package lazyregexp

import (
	"slices"
	"testing"
)

// New compiles nothing, so an invalid expression panics at its first use. Declared lists it before that.
func TestInvalidExpressionIsDeclaredButNotCompiled(t *testing.T) {
	const invalid = "("

	r := New(invalid)

	if got := Declared(); !slices.Contains(got, invalid) {
		t.Errorf("Declared returned %q, want it to contain %q", got, invalid)
	}
	defer func() {
		if recover() == nil {
			t.Errorf("the first use of %q returned, want a panic", invalid)
		}
	}()
	r.MatchString("")
}
