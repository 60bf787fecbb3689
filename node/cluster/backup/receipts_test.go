package backup

import (
	"encoding/json"
	"os"
	"slices"
	"strings"
	"testing"

	"fleet/node/lib/testcheck"
)

const goldenReceipts = "testdata/backups.v1.json"

// The receipts that version 1 stored are still read, and other versions and damage are rejected.
func TestParseReceipts(t *testing.T) {
	golden, err := os.ReadFile(goldenReceipts)
	testcheck.NoError(t, err)

	got, err := parseReceipts(golden)
	if err != nil || len(got) != 1 || got[0].Mount != "/mnt/safe" {
		t.Errorf("got %+v, %v; want one receipt for /mnt/safe", got, err)
	}

	for name, invalid := range map[string]string{
		"newer":     strings.Replace(string(golden), `"Version":1`, `"Version":2`, 1),
		"no digest": strings.Replace(string(golden), `"SHA256":"`, `"SHA256":"x`, 1),
		"truncated": string(golden[:40]),
		"empty":     "",
	} {
		if got, err := parseReceipts([]byte(invalid)); err == nil {
			t.Errorf("%s: got %+v, want an error", name, got)
		}
	}
}

// Damaged receipts do not stop the backups.
func TestSchedulerDamagedReceipts(t *testing.T) {
	simulate(t, func(k *testVoter) {
		k.stop()
		testcheck.NoError(t, os.WriteFile(k.scheduler.receiptsPath(), []byte("{"), 0o600))
		k.start()

		k.schedule("nightly", nightly, nil)

		k.want("nightly", "20000101T000000")
		k.warns("")
	})
}

// Whatever is accepted survives being stored again.
func FuzzParseReceipts(f *testing.F) {
	golden, err := os.ReadFile(goldenReceipts)
	testcheck.NoError(f, err)
	f.Add(golden)

	f.Fuzz(func(t *testing.T, b []byte) {
		parsed, err := parseReceipts(b)
		if err != nil || len(parsed) == 0 {
			return
		}
		encoded, err := json.Marshal(receiptsFile{Version: receiptsVersion, Receipts: parsed})
		testcheck.NoError(t, err)
		if again, err := parseReceipts(encoded); err != nil || !slices.Equal(again, parsed) {
			t.Errorf("got %+v, %v; want %+v", again, err, parsed)
		}
	})
}
