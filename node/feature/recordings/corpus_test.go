package recordings

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"filippo.io/age"

	"fleet/node/peer/rpc"
	"fleet/node/protocol/sessioncast"
	"fleet/node/system/disk"
)

// An auditor can decrypt the recordings that voters of every release stored.
// TestCorpus in node/feature/session covers the events inside.
func TestCorpus(t *testing.T) {
	const session = "6d5f1bb4-0000-4000-8000-000000000001"
	// The test key is 32 times the byte 0x42, in Bech32.
	auditor, err := age.ParseX25519Identity("AGE-SECRET-KEY-1" + strings.Repeat("GFPYYSJZ", 6) + "GFPQ4EGAEX")
	if err != nil {
		t.Fatal(err)
	}
	want := `{"version":2,"width":80,"height":24}` + "\n" + strings.Repeat(`[0.5,"o","y\r\n"]`+"\n", 16000) // three chunks
	if dir := os.Getenv("FLEET_CORPUS"); dir != "" {
		k := NewStore(voter{dir: dir, budget: disk.New(dir, 1<<20, time.Now)})
		w := NewWriter(t.Context(), []age.Recipient{auditor.Recipient()}, func(_ context.Context, n uint32, sealed []byte) error {
			return k.appendChunk(&rpc.RecordRequest{Command: session, N: n, Sealed: sealed})
		})
		_, err := io.WriteString(w, want)
		if err := errors.Join(err, w.Close()); err != nil {
			t.Fatal(err)
		}
	}
	dirs, _ := filepath.Glob("testdata/corpus/*")
	if len(dirs) == 0 {
		t.Fatal("no corpus")
	}
	for _, dir := range dirs {
		var stored bytes.Buffer
		if err := NewStore(voter{dir: dir}).Read(t.Context(), session, &stored); err != nil {
			t.Fatalf("%s: %v", dir, err)
		}
		if got, err := io.ReadAll(sessioncast.Open(&stored, auditor)); err != nil || string(got) != want {
			t.Errorf("%s: %d bytes %.60q, %v; want %d bytes %.60q", dir, len(got), got, err, len(want), want)
		}
	}
}
