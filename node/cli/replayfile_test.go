package cli

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"fleet/node/lib/testcheck"
	"fleet/node/protocol/sessioncast"
)

func TestReplayFile(t *testing.T) {
	const chunks = "../feature/recordings/testdata/corpus/0.2.0/recordings/6d5f1bb4-0000-4000-8000-000000000001"
	w, key := newWorld(t), filepath.Join(t.TempDir(), "auditor.key")
	testcheck.NoError(t, os.WriteFile(key, []byte("AGE-SECRET-KEY-1"+strings.Repeat("GFPYYSJZ", 6)+"GFPQ4EGAEX\n"), 0o600))
	text, err := os.ReadFile(chunks)
	testcheck.NoError(t, err)
	whole, recording := bytes.NewBuffer(text), filepath.Join(t.TempDir(), "session.rec")
	testcheck.NoError(t, sessioncast.WriteEnd(whole))
	testcheck.NoError(t, os.WriteFile(recording, whole.Bytes(), 0o600))
	for _, flag := range []string{"--speed=0", "--cast"} {
		if code := w.run(t, "session", "replay", chunks, "--identity", key, flag); code != 1 || strings.Count(w.stdout.String(), "y") != 16000 ||
			!strings.Contains(w.stderr.String(), "the end of the recording may be missing") {
			t.Errorf("%s without the end: exit code %d, %d bytes, %s", flag, code, w.stdout.Len(), &w.stderr)
		}
		if code := w.run(t, "session", "replay", recording, "--identity", key, flag); code != 0 || strings.Count(w.stdout.String(), "y") != 16000 {
			t.Errorf("%s: exit code %d, %d bytes, %s", flag, code, w.stdout.Len(), &w.stderr)
		}
	}
	if code := w.run(t, "session", "replay", key, "--identity", key); code != 1 || !strings.Contains(w.stderr.String(), "is not a valid recording") {
		t.Errorf("exit code %d, %s", code, &w.stderr)
	}
}
