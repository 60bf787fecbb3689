package metrics

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"

	"fleet/node/lib/testcheck"
)

// loggingHost is a Host that can only log.
type loggingHost struct {
	Host
	log strings.Builder
}

func (h *loggingHost) Log(string) *slog.Logger { return slog.New(slog.NewTextHandler(&h.log, nil)) }

func TestListenErrorIsLoggedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 3*listenRetry)
		defer cancel()
		h := &loggingHost{}
		testcheck.NoError(t, New(h, "127.0.0.1").Run(ctx)) // the port is missing

		if n := strings.Count(h.log.String(), "cannot serve metrics"); n != 1 {
			t.Errorf("logged %d times, want once", n)
		}
	})
}
