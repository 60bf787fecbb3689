package ticket

import (
	"path/filepath"
	"strings"
	"testing"
)

// TestCorpus parses the orders and results signed by each past release, since they remain in
// journals and in flight during an upgrade. scripts/upgrade/corpus.sh saves them.
func TestCorpus(t *testing.T) {
	parsers := map[string]func([]byte) error{
		"cancel":        func(b []byte) error { _, err := ParseSignedCancel(b); return err },
		"ack":           func(b []byte) error { _, err := ParseSignedAck(b); return err },
		"receipt":       func(b []byte) error { return VerifyReceipt(b, testReceipt(), testKey(40).Public()) },
		"release":       func(b []byte) error { _, err := ParseSignedRelease(b); return err },
		"result":        func(b []byte) error { _, err := ParseResult(b); return err },
		"ticket":        func(b []byte) error { _, err := Parse(b); return err },
		"ticket-signed": func(b []byte) error { _, err := ParseSigned(b); return err },
	}
	files, err := filepath.Glob("testdata/corpus/*/*.hex")
	if err != nil || len(files) == 0 {
		t.Fatalf("no corpus: %v", err)
	}
	kept := map[string]bool{}
	for _, file := range files {
		name := strings.TrimSuffix(filepath.Base(file), ".hex")
		kept[name] = true
		parse := parsers[name]
		if parse == nil {
			kind, _, _ := strings.Cut(name, "-")
			parse = parsers[kind]
		}
		if parse == nil {
			t.Errorf("%s: nothing reads it", file)
			continue
		}
		if err := parse(readGolden(t, strings.TrimPrefix(file, "testdata/"))); err != nil {
			t.Errorf("%s: %v", file, err)
		}
	}
	golden, err := filepath.Glob("testdata/*.hex")
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range golden {
		if name := strings.TrimSuffix(filepath.Base(file), ".hex"); !kept[name] {
			t.Errorf("no corpus has a %s: scripts/upgrade/corpus.sh unreleased", name)
		}
	}
}
