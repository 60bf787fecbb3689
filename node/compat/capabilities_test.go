package compat

import (
	"strings"
	"testing"
)

func TestExplainRefusal(t *testing.T) {
	if got := ExplainRefusal(`the document has no parameter "FleetNeedsNewerAgent"`); !strings.Contains(got, "fleet upgrade") {
		t.Errorf("got %q, want advice to upgrade", got)
	}

	const typo = `the document has no parameter "Pakage"`
	if got := ExplainRefusal(typo); got != typo {
		t.Errorf("got %q, want %q", got, typo)
	}
}
