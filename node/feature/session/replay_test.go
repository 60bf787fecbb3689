package session

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/lib/testcheck"
	"fleet/node/operator/playback"
	"fleet/node/protocol/sessioncast"
)

func play(t *testing.T, p playback.Player, recording string) string {
	t.Helper()
	r, err := sessioncast.OpenRecording(strings.NewReader(recording))
	if err != nil {
		t.Fatal(err)
	}
	var out strings.Builder
	testcheck.NoError(t, p.Play(t.Context(), &out, r))
	return strings.ReplaceAll(out.String(), playback.ResetTerminal, "")
}

func recorded(t *testing.T, write func(r *recorder)) string {
	t.Helper()
	var b strings.Builder
	r := &recorder{w: &b, title: "anna as root on web1"}
	write(r)
	if r.err != nil {
		t.Fatal(r.err)
	}
	return b.String()
}

func TestReplay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		recording := recorded(t, func(r *recorder) {
			_ = r.write(sessioncast.CodeMark, "shell")
			code, _, _ := r.startTerminal(1, "xterm", size{Columns: 80, Rows: 24})
			s := stream{r: r, code: code, text: true}
			_ = s.write([]byte("gr\xc3")) // a character in two writes
			time.Sleep(time.Hour)
			_ = s.write([]byte("\xbc\xc3\x9fe"))
			code, _, _ = r.startTerminal(2, "xterm", size{Columns: 80, Rows: 24})
			_ = (&stream{r: r, code: code, text: true}).write([]byte("second"))
		})
		for want, c := range map[time.Duration]playback.Player{
			0: {}, time.Hour: {Speed: 1}, 30 * time.Minute: {Speed: 2}, time.Second: {Speed: 2, Pause: 2 * time.Second},
		} {
			began := time.Now()
			if got := play(t, c, recording); got != "[shell]\ngrüße" {
				t.Errorf("%+v shows %q", c, got)
			}
			if took := time.Since(began).Round(time.Millisecond); took != want {
				t.Errorf("%+v takes %s, want %s", c, took, want)
			}
		}
		if got := play(t, playback.Player{Terminal: 2}, recording); !strings.HasSuffix(got, "second") {
			t.Errorf("the second terminal shows %q", got)
		}
	})
}

func TestReplayCommand(t *testing.T) {
	recording := recorded(t, func(r *recorder) {
		_ = r.write(sessioncast.CodeMark, "exec tar c /")
		s := stream{r: r, code: "stdout.1"}
		_ = s.write([]byte("a\x1b]0;title\x07b"))
		_ = s.write(make([]byte, 2*sessioncast.MaxStreamBytes))
	})
	if n := len(recording); n > 2*sessioncast.MaxStreamBytes {
		t.Errorf("%d bytes were recorded of %d", n, 2*sessioncast.MaxStreamBytes)
	}
	if got := play(t, playback.Player{}, recording); got != "[exec tar c /]\nab[only the first MiB of stdout is recorded]\n" {
		t.Errorf("shows %.100q", got)
	}
}

func TestDamagedRecording(t *testing.T) {
	const head = `{"version":2,"width":80,"height":24}` + "\n"
	for recording, want := range map[string]string{
		"":                              "nothing was recorded",
		`{"version":3}`:                 "does not support version 3",
		"<html>":                        "line 1: invalid character",
		head + `[1,"o"`:                 "line 2: unexpected end",
		head + `[1,"stdout.x","YQ=="]`:  `line 2: invalid channel "x"`,
		head + `[1,"stdout.1","%"]`:     "line 2: illegal base64",
		head + `[1,"later","x"]`:        `line 2: this release does not support event type "later"`,
		head + strings.Repeat(" ", 3e6): "line 2: bufio.Scanner: token too long",
		head + `["1","o","x"]`:          "line 2: json: cannot unmarshal string",
	} {
		r, err := sessioncast.OpenRecording(strings.NewReader(recording))
		for err == nil {
			_, err = r.Next()
		}
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%.60q: %v, want %q", recording, err, want)
		}
	}
}

func TestReplayStops(t *testing.T) {
	r, err := sessioncast.OpenRecording(strings.NewReader("{\"version\":2}\n[1e300,\"o\",\"x\"]"))
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
	defer cancel()
	if err := (playback.Player{Speed: 1}).Play(ctx, &strings.Builder{}, r); err == nil {
		t.Error("it did not wait")
	}
}

func TestReplayShowsPipedInput(t *testing.T) {
	recording := recorded(t, func(r *recorder) {
		_ = r.write(sessioncast.CodeMark, "shell")
		_ = (&stream{r: r, code: "stdout.1"}).write([]byte("\x1b]unterminated"))
		_ = (&stream{r: r, code: "stdin.1"}).write([]byte("rm /srv/x #\r\x1b[2K\xff\u202e\nprintf \"ü\\t\""))
		_ = r.write(sessioncast.CodeMark, "rm a\b")
	})
	const want = `[shell]
[stdin] rm /srv/x #\r\x1b[2K\xff\u202e
[stdin] printf "ü\t"
[rm a\b]
`
	if got := play(t, playback.Player{}, recording); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
