package cli

import (
	"os"
	"path/filepath"
	"testing"

	"fleet/node/cli/display"
)

// testdata/hostile.in holds output that a compromised host might write.
func TestHostileOutput(t *testing.T) {
	b, err := os.ReadFile(filepath.Join("testdata", "hostile.in"))
	if err != nil {
		t.Fatal(err)
	}
	golden(t, "hostile.golden", display.Escape(string(b)))
}
