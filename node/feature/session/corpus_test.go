package session

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/lib/testcheck"
	"fleet/node/protocol/sessioncast"
)

// writeCorpus records one event of each kind. It runs in virtual time.
func writeCorpus(t *testing.T, dir string) {
	var b bytes.Buffer
	r := &recorder{title: "kim on web1", w: &b}
	for channel := 1; channel <= 2; channel++ {
		shown, resize, err := r.startTerminal(channel, "xterm", size{Columns: 100, Rows: 30})
		time.Sleep(1500 * time.Millisecond)
		testcheck.NoError(t, errors.Join(err, (&stream{r: r, code: shown, text: true}).write([]byte("\x1b[1mé\r\n")), r.write(resize, "120x40")))
	}
	for _, code := range []string{"stdin.3", "stdout.3", "stderr.3"} {
		testcheck.NoError(t, (&stream{r: r, code: code}).write([]byte("\x00\xff")))
	}
	testcheck.NoError(t, errors.Join(r.write(sessioncast.CodeMark, "exit 0"), os.WriteFile(filepath.Join(dir, "session.cast"), b.Bytes(), 0o644)))
}

// The recordings of every release are read with all of their events.
func TestCorpus(t *testing.T) {
	if dir := os.Getenv("FLEET_CORPUS"); dir != "" {
		synctest.Test(t, func(t *testing.T) { writeCorpus(t, dir) })
	}
	want := []sessioncast.Event{
		{At: 1.5, Kind: "shown", Channel: 0, Text: "\x1b[1mé\r\n"},
		{At: 1.5, Kind: "resize", Channel: 0, Text: "120x40"},
		{At: 1.5, Kind: "resize", Channel: 2, Text: "100x30"},
		{At: 3, Kind: "shown", Channel: 2, Text: "\x1b[1mé\r\n"},
		{At: 3, Kind: "resize", Channel: 2, Text: "120x40"},
		{At: 3, Kind: "stdin", Channel: 3, Text: "\x00\xff"},
		{At: 3, Kind: "stdout", Channel: 3, Text: "\x00\xff"},
		{At: 3, Kind: "stderr", Channel: 3, Text: "\x00\xff"},
		{At: 3, Kind: "note", Channel: 0, Text: "exit 0"},
	}
	files, _ := filepath.Glob("testdata/corpus/*/session.cast")
	if len(files) == 0 {
		t.Fatal("no corpus")
	}
	for _, file := range files {
		b, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		r, err := sessioncast.OpenRecording(bytes.NewReader(b))
		if err != nil {
			t.Fatalf("%s: %v", file, err)
		}
		if got, want := r.Title+" "+r.Size+" "+r.Began.UTC().Format(time.RFC3339), "kim on web1 100x30 2000-01-01T00:00:00Z"; got != want {
			t.Errorf("%s: header %q, want %q", file, got, want)
		}
		var got []sessioncast.Event
		e, err := r.Next()
		for ; err == nil; e, err = r.Next() {
			got = append(got, e)
		}
		if !errors.Is(err, io.EOF) || !slices.Equal(got, want) {
			t.Errorf("%s: %v\ngot  %#v\nwant %#v", file, err, got, want)
		}
	}
}
