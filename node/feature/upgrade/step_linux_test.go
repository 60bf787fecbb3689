package upgrade

import (
	"context"
	"os"
	"path/filepath"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/protocol/upgradeorder"
	"fleet/node/system/service"
)

// executingManager really runs programs. It closes writer after the first attempt.
type executingManager struct {
	manager
	writer *os.File
}

func (m *executingManager) Output(ctx context.Context, args ...string) ([]byte, error) {
	out, err := service.Output(ctx, args...)
	_ = m.writer.Close() // already closed on later attempts
	return out, err
}

func writeProgram(t *testing.T, path string, mode os.FileMode) *executingManager {
	writer, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY, mode)
	testcheck.NoError(t, err)
	_, err = writer.WriteString("#!/bin/sh\necho ran\n")
	testcheck.NoError(t, err)
	return &executingManager{writer: writer}
}

func TestBusyBinaryIsRetried(t *testing.T) {
	path := filepath.Join(t.TempDir(), "fleet")
	out, err := versionOutput(t.Context(), writeProgram(t, path, 0o700), path)
	if err != nil || string(out) != "ran\n" {
		t.Errorf("got %q, %v", out, err)
	}
}

func TestDeniedBinaryIsExplained(t *testing.T) {
	p := installation{program: filepath.Join(t.TempDir(), "fleet")}
	_, err := new(Step).check(t.Context(), writeProgram(t, p.downloadPath(), 0o600), p, upgradeorder.Order{})
	testcheck.Error(t, err, fleet.Invalid, "may be mounted noexec")
}
