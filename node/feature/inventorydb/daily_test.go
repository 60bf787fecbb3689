package inventorydb

import (
	"context"
	"errors"
	"os"
	"testing"
	"time"

	"fleet/node/lib/testcheck"
)

func TestCanceledRebuildLosesNothing(t *testing.T) {
	h := newQuorumHost(t)
	h.enrol(t, "web1", nil)
	f, stop := h.start(t)
	h.packages(t, f, "web1", "openssl=3.0.9-1")
	h.now = h.now.Add(24 * time.Hour)
	h.packages(t, f, "web1", "openssl=3.0.13-1")

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	f.mu.Lock()
	err := f.rebuild(ctx, errors.New("corrupt"))
	f.mu.Unlock()
	if err == nil {
		t.Fatal("the rebuild was not canceled")
	}
	stop()

	f, _ = h.start(t)
	const query = "SELECT name, FullVersion FROM application"
	h.want(t, f, query, "2026-12-20", "openssl 3.0.9-1")
	h.want(t, f, query, "", "openssl 3.0.13-1")
}

func TestCopySurvivesUnwritableIndex(t *testing.T) {
	h := newQuorumHost(t)
	h.enrol(t, "web1", nil)
	f, stop := h.start(t)
	h.packages(t, f, "web1", "openssl=3.0.9-1")
	stop()

	testcheck.NoError(t, remove(f.indexFile()))
	testcheck.NoError(t, os.Mkdir(f.indexFile(), 0o700)) // as on a full disk, the file cannot be created
	if _, err := f.restore(); err == nil {
		t.Error("the error was not reported")
	}
	if len(f.copies()) != 1 {
		t.Errorf("copies: %v, want one", f.copies())
	}
}
