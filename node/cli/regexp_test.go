package cli

import (
	"regexp"
	"testing"

	"fleet/node/lib/lazyregexp"
)

// A lazy expression that is invalid would panic at its first use, perhaps on a user's host. This
// package links everything in the binary, so all of them are declared here.
func TestLazyExpressionsCompile(t *testing.T) {
	expressions := lazyregexp.Declared()
	if len(expressions) == 0 {
		t.Fatal("no expression is declared, want those of the whole binary")
	}

	for _, expression := range expressions {
		if _, err := regexp.Compile(expression); err != nil {
			t.Errorf("lazyregexp.New(%q): %v", expression, err)
		}
	}
}
