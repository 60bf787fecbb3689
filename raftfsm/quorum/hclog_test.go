package quorum

import (
	"bytes"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// An offline voter must not flood the other voters' logs.
func TestWarningsAreNotRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var logged bytes.Buffer
		l := newRaftLogger(slog.New(slog.NewTextHandler(&logged, nil)))
		for range 240 { // two minutes
			l.Error("failed to heartbeat to", "peer", "mi-1", "error", errors.New("refused"))
			l.Error("failed to heartbeat to", "peer", "mi-2", "error", errors.New("refused"))
			time.Sleep(500 * time.Millisecond)
		}
		l.Error("failed to heartbeat to", "peer", "mi-3", "error", errNotAdmitted) // normal at startup
		if strings.Contains(logged.String(), "mi-3") {
			t.Errorf("a peer that has just started is complained of: %s", logged.String())
		}
		for _, peer := range []string{"mi-1", "mi-2"} {
			if n := strings.Count(logged.String(), "peer="+peer); n != 2 {
				t.Errorf("%d lines about %s in two minutes, want 2", n, peer)
			}
		}
	})
}
