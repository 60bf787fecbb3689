package devfleet

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

// A node that cannot start reports the cause, and stops without waiting for a timeout.
func TestStartWithALongPath(t *testing.T) {
	_, err := Start(t.Context(), Options{
		Dir: filepath.Join(t.TempDir(), strings.Repeat("x", 120)), Nodes: 1, Quorum: 1, Logger: slog.New(slog.DiscardHandler),
	})
	testcheck.Error(t, err, fleet.Invalid, "characters; the limit is about 100")
	if errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("the node did not stop: %v", err)
	}
}
