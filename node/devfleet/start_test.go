package devfleet

import (
	"log/slog"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

// A node that cannot start says why and is gone at once.
func TestStartWithALongPath(t *testing.T) {
	began := time.Now()
	_, err := Start(t.Context(), Options{
		Dir: filepath.Join(t.TempDir(), strings.Repeat("x", 120)), Nodes: 1, Quorum: 1, Logger: slog.New(slog.DiscardHandler),
	})
	testcheck.Error(t, err, fleet.Invalid, "characters; the limit is about 100")
	if took := time.Since(began); took > 10*time.Second { // half a second; 15 when nobody ends its parts
		t.Errorf("it took %v", took)
	}
}
