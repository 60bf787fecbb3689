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
)

// writeCorpus records one event of each kind. It runs in virtual time.
func writeCorpus(t *testing.T, dir string) {
	var b bytes.Buffer
	r := &recorder{title: "kim on web1", w: &b}
	for channel := 1; channel <= 2; channel++ {
		shown, resize, err := r.terminal(channel, "xterm", size{Columns: 100, Rows: 30})
		time.Sleep(1500 * time.Millisecond)
		testcheck.NoError(t, errors.Join(err, (&stream{r: r, code: shown, text: true}).write([]byte("\x1b[1mé\r\n")), r.write(resize, "120x40")))
	}
	for _, code := range []string{"stdin.3", "stdout.3", "stderr.3"} {
		testcheck.NoError(t, (&stream{r: r, code: code}).write([]byte("\x00\xff")))
	}
	testcheck.NoError(t, errors.Join(r.write(codeMark, "exit 0"), os.WriteFile(filepath.Join(dir, "session.cast"), b.Bytes(), 0o644)))
}

// The recordings of every release are read with all of their events.
func TestCorpus(t *testing.T) {
	if dir := os.Getenv("FLEET_CORPUS"); dir != "" {
		synctest.Test(t, func(t *testing.T) { writeCorpus(t, dir) })
	}
	want := []Event{
		{1.5, "shown", 0, "\x1b[1mé\r\n"}, {1.5, "resize", 0, "120x40"},
		{1.5, "resize", 2, "100x30"}, {3, "shown", 2, "\x1b[1mé\r\n"}, {3, "resize", 2, "120x40"},
		{3, "stdin", 3, "\x00\xff"}, {3, "stdout", 3, "\x00\xff"}, {3, "stderr", 3, "\x00\xff"}, {3, "note", 0, "exit 0"},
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
		r, err := OpenRecording(bytes.NewReader(b))
		if err != nil {
			t.Fatalf("%s: %v", file, err)
		}
		if got, want := r.Title+" "+r.Size+" "+r.Began.UTC().Format(time.RFC3339), "kim on web1 100x30 2000-01-01T00:00:00Z"; got != want {
			t.Errorf("%s: header %q, want %q", file, got, want)
		}
		var got []Event
		e, err := r.Next()
		for ; err == nil; e, err = r.Next() {
			got = append(got, e)
		}
		if !errors.Is(err, io.EOF) || !slices.Equal(got, want) {
			t.Errorf("%s: %v\ngot  %#v\nwant %#v", file, err, got, want)
		}
	}
}
