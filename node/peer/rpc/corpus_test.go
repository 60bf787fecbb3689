package rpc

import (
	"bytes"
	"encoding/hex"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
)

// TestCorpus decodes the messages of every earlier release, because a fleet can mix releases.
// scripts/upgrade/corpus.sh records them.
func TestCorpus(t *testing.T) {
	files, err := filepath.Glob("testdata/corpus/*/frames.golden")
	if err != nil || len(files) == 0 {
		t.Fatalf("no corpus: %v", err)
	}
	known := map[string]reflect.Type{}
	for _, v := range samples() {
		known[reflect.TypeOf(v).Elem().Name()] = reflect.TypeOf(v).Elem()
	}
	kept := map[string]bool{}
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for line := range strings.Lines(string(text)) {
			name, digits, _ := strings.Cut(strings.TrimSpace(line), " ")
			kept[name] = true
			b, err := hex.DecodeString(digits)
			if err != nil {
				t.Fatalf("%s: %v", file, err)
			}
			message := known[name]
			if message == nil {
				t.Errorf("%s: there is no message %s any more", file, name)
				continue
			}
			body, err := readFrame(bytes.NewReader(b), len(b))
			if err == nil {
				err = decodeBody(body, reflect.New(message).Interface())
			}
			if err != nil {
				t.Errorf("%s: %s: %v", file, name, err)
			}
		}
	}
	for name := range known {
		if !kept[name] {
			t.Errorf("no corpus has a %s: scripts/upgrade/corpus.sh unreleased", name)
		}
	}
}
