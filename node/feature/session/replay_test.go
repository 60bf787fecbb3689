package session

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/lib/testcheck"
)

func play(t *testing.T, p Player, recording string) string {
	t.Helper()
	r, err := OpenRecording(strings.NewReader(recording))
	if err != nil {
		t.Fatal(err)
	}
	var out strings.Builder
	testcheck.NoError(t, p.Play(t.Context(), &out, r))
	return strings.ReplaceAll(out.String(), resetTerminal, "")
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
			_ = r.write(codeMark, "shell")
			code, _, _ := r.terminal(1, "xterm", size{Columns: 80, Rows: 24})
			s := stream{r: r, code: code, text: true}
			_ = s.write([]byte("gr\xc3")) // a character in two writes
			time.Sleep(time.Hour)
			_ = s.write([]byte("\xbc\xc3\x9fe"))
			code, _, _ = r.terminal(2, "xterm", size{Columns: 80, Rows: 24})
			_ = (&stream{r: r, code: code, text: true}).write([]byte("second"))
		})
		for want, c := range map[time.Duration]Player{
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
		if got := play(t, Player{Terminal: 2}, recording); !strings.HasSuffix(got, "second") {
			t.Errorf("the second terminal shows %q", got)
		}
	})
}

func TestReplayCommand(t *testing.T) {
	recording := recorded(t, func(r *recorder) {
		_ = r.write(codeMark, "exec tar c /")
		s := stream{r: r, code: "stdout.1"}
		_ = s.write([]byte("a\x1b]0;title\x07b"))
		_ = s.write(make([]byte, 2*maxStreamBytes))
	})
	if n := len(recording); n > 2*maxStreamBytes {
		t.Errorf("%d bytes were recorded of %d", n, 2*maxStreamBytes)
	}
	if got := play(t, Player{}, recording); got != "[exec tar c /]\nab[only the first MiB of stdout is recorded]\n" {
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
		r, err := OpenRecording(strings.NewReader(recording))
		for err == nil {
			_, err = r.Next()
		}
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%.60q: %v, want %q", recording, err, want)
		}
	}
}

func TestSafeScreen(t *testing.T) {
	for in, want := range map[string]string{
		"a\x1b[1;31mred\x1b[0m\r\n":                   "a\x1b[1;31mred\x1b[0m\r\n",
		"\x1b[?1049h\x1b[2J\x1b[10;20Hvim\x1b[?25l":   "\x1b[?1049h\x1b[2J\x1b[10;20Hvim\x1b[?25l",
		"\x1b(0lqk\x1b(B":                             "\x1b(0lqk\x1b(B",
		"\x1b[c\x1b[6n\x1b[21t\x1b[5i\x1b[?1000h":     "", // queries, printing and mouse tracking
		"\x1b[?1000;25h":                              "",
		"\x1b]52;c;cm0gLXJm\x07\x1b]0;x\x1b\\after":   "after",
		"\x1bP$qm\x1b\\\x1b_x\x1b\\\x1bktitle\x1b\\b": "b",
		"\u009b6n\a\x05":                              "6n",
		"\x1b[2147483647bx":                           "x",
		"\x1b[>4;2mx\x1b[ q":                          "x",
	} {
		var out strings.Builder
		s := safeScreen{to: &out}
		for _, r := range in { // one rune at a time, since writes can split a sequence
			testcheck.NoError(t, s.write(string(r)))
		}
		if out.String() != want {
			t.Errorf("%q becomes %q, want %q", in, out.String(), want)
		}
	}
}

// harmless matches the only escape sequences allowed in the output.
var harmless = regexp.MustCompile("\x1b(\\[[0-9;:?]*[@A-Za-z`]|[78DEHMc]|[()*+][0AB])")

func FuzzSafeScreen(f *testing.F) {
	f.Add("a\x1b[1;31mred\x1b]52;c;x\x07\x1b[6n")
	f.Fuzz(func(t *testing.T, in string) {
		var once, twice strings.Builder
		testcheck.NoError(t, (&safeScreen{to: &once}).write(in))
		if err := (&safeScreen{to: &twice}).write(once.String()); err != nil || twice.String() != once.String() {
			t.Errorf("%q, and again %q", once.String(), twice.String())
		}
		if rest := harmless.ReplaceAllString(once.String(), ""); strings.ContainsAny(rest, "\x1b\x05\a\u009b\u009d\u0090") {
			t.Errorf("%q becomes %q", in, once.String())
		}
	})
}

func TestReplayStops(t *testing.T) {
	r, err := OpenRecording(strings.NewReader("{\"version\":2}\n[1e300,\"o\",\"x\"]"))
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
	defer cancel()
	if err := (Player{Speed: 1}).Play(ctx, &strings.Builder{}, r); err == nil {
		t.Error("it did not wait")
	}
}

func TestReplayShowsPipedInput(t *testing.T) {
	recording := recorded(t, func(r *recorder) {
		_ = r.write(codeMark, "shell")
		_ = (&stream{r: r, code: "stdout.1"}).write([]byte("\x1b]unterminated"))
		_ = (&stream{r: r, code: "stdin.1"}).write([]byte("rm /srv/x #\r\x1b[2K\xff\u202e\nprintf \"ü\\t\""))
		_ = r.write(codeMark, "rm a\b")
	})
	const want = `[shell]
[stdin] rm /srv/x #\r\x1b[2K\xff\u202e
[stdin] printf "ü\t"
[rm a\b]
`
	if got := play(t, Player{}, recording); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
