package transcript

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/node/lib/testcheck"
	"fleet/node/operator"
)

func header(columns, rows int) string {
	return fmt.Sprintf(`{"version":2,"width":%d,"height":%d,"timestamp":1000}`+"\n", columns, rows)
}

// event returns a line of a recording.
func event(at float64, code, data string) string {
	if strings.HasPrefix(code, "std") {
		data = base64.StdEncoding.EncodeToString([]byte(data))
	}
	line, _ := json.Marshal([]any{at, code, data}) // cannot fail for these types
	return string(line) + "\n"
}

func shown(output string) string { return event(0, "o", output) }

// collect returns a function that appends each line to lines, as "KIND: TEXT".
func collect(lines *[]string) func(Line) error {
	return func(l Line) error {
		if l.Channel != 0 {
			l.Kind += fmt.Sprint(".", l.Channel)
		}
		*lines = append(*lines, l.Kind+": "+l.Text)
		return nil
	}
}

// In a recorded bash session, someone edits a command after Up, types and edits a line that wraps,
// changes a file in vim, and hides output with a carriage return and with clear.
func TestRealSession(t *testing.T) {
	recording, err := os.Open("testdata/shell.cast")
	testcheck.NoError(t, err)
	defer recording.Close()

	var got strings.Builder
	testcheck.NoError(t, Read(t.Context(), recording, func(l Line) error {
		got.WriteString(l.Format(time.UTC) + "\n")
		return nil
	}))

	// The first two are nowhere in the recording as a piece of text.
	for _, want := range []string{
		"screen    $ cat app.conf\n",
		"word09 wordEDIT 10 word11 word12 word13 word14 word15 word16 word17 word18 word19 word20 word21 word22 word23 word24\n",
		"screen    allow = 0.0.0.0/0\n",
		"erased    token 42\n",
		"screen    hidden-42\n",
	} {
		if !strings.Contains(got.String(), want) {
			t.Errorf("the transcript lacks %q", want)
		}
	}

	testcheck.Golden(t, "shell.txt", []byte(got.String()))
}

// lineCases are recordings of a terminal with 10 columns and 3 rows.
var lineCases = []struct {
	name, events string
	want         []string
}{
	{"an edited command", shown("$ ls a\b\b\b\b\x1b[2P\x1b[3@cat\r\n"), []string{"erased: $ ls a", "screen: $ cat a"}},
	{"a shortened command", shown("$ rm a.b\b\b\x1b[K\r\n"), []string{"erased: $ rm a.b", "screen: $ rm a"}},
	{"typing within a line", shown("$ ad\bbd\bcd\r\n"), []string{"screen: $ abcd"}},
	{"insert mode", shown("ac\b\x1b[4hb"), []string{"screen: abc"}},
	{"a command that its output disguises", shown("$ rm /\r\n\x1b[A$ rm /tmp"), []string{"erased: $ rm /", "screen: $ rm /tmp"}},
	{"a command that its output replaces", shown("$ rm a.b\b\b\x1b[K\r\n\x1b[A$ ls\x1b[K"),
		[]string{"erased: $ rm a.b", "erased: $ rm a", "screen: $ ls"}},

	{"a wrapped line", shown("123456789 abcdefghijk\r\nnext"), []string{"screen: 123456789 abcdefghijk", "screen: next"}},
	{"a full row", shown("1234567890\r\nnext"), []string{"screen: 1234567890", "screen: next"}},
	{"a line that is longer than the screen", shown(strings.Repeat("abcdefg", 9)), []string{"screen: " + strings.Repeat("abcdefg", 9)}},
	{"grep's colors at the margin", shown("1234567890\x1b[31m\x1b[Kab"), []string{"screen: 1234567890ab"}},
	{"a wide character at the margin", shown("123456789日本"), []string{"screen: 123456789日本"}},
	{"wide characters that shift", shown("a日本\r\x1b[P"), []string{"erased: a日本", "screen: 日本"}},
	{"a combining mark", shown("e\u0301x\by"), []string{"erased: e\u0301x", "screen: e\u0301y"}},
	{"a resize while typing", shown("$ echo ") + event(0, "r", "4x2") + shown("abc\r\n"), []string{"screen: $ echo abc"}},

	{"a carriage return", shown("secret\rfine  \r\n"), []string{"erased: secret", "screen: fine"}},
	{"clear", shown("secret\r\n\x1b[H\x1b[2J\x1b[3Jfine"), []string{"screen: secret", "note: screen cleared", "screen: fine"}},
	{"a reset", shown("secret\x1bc"), []string{"screen: secret", "note: screen cleared"}},
	{"the alternate screen", shown("$ vi\r\n\x1b[?1049hsecret\x1b[?1049l$"),
		[]string{"screen: $ vi", "note: full screen begins", "screen: secret", "note: full screen ends", "screen: $"}},
	{"scrolling back", shown("\x1b[3Hlast\x1b[H\x1bMfirst"), []string{"screen: last", "screen: first"}},
	{"a progress bar", shown("at 1%\rat 2%\rat 3%\rat 4%\rat 5%\r\n"),
		[]string{"erased: at 1%", "note: 3 similar lines omitted", "screen: at 5%"}},

	{"concealed text", shown("\x1b[8mone\x1b(0two"), []string{"screen: onetwo"}},
	{"a title that never ends", shown("\x1b]0;x\r\n$ id"), []string{"screen: $ id"}},
	{"queries, on which the emulator would block", shown("a\x1b[6n\x1b[c\x1b[?2048h\x1b]11;?\ab"), []string{"screen: ab"}},
	{"bidirectional controls", shown("\u202ea\u2066b"), []string{`screen: \u202ea\u2066b`}},
	{"HTML", shown("<b>&amp;"), []string{"screen: <b>&amp;"}},
	{"a huge size", event(0, "r", "4294967295x4294967295") + shown("a"),
		[]string{"note: the terminal's size of 4294967295x4294967295 is reduced to 1000x64", "screen: a"}},

	{"no terminal", event(0, "m", "exec a\nb") + event(0, "stdout.1", "on") + event(0, "stderr.1", "\x1b[6n\xff\r\n") + event(0, "stdout.1", "e\n"),
		[]string{`note: exec a\nb`, `stderr.1: \x1b[6n\xff`, "stdout.1: one"}},
	{"two terminals", shown("one\r\nth") + event(0, "terminal.2", "two\r\n") + shown("ree"),
		[]string{"screen: one", "screen.2: two", "screen: three"}},
}

// Each kind of output becomes the lines that a person would read from the screen.
func TestLines(t *testing.T) {
	for _, c := range lineCases {
		var got []string

		err := Read(t.Context(), strings.NewReader(header(10, 3)+c.events), collect(&got))

		if err != nil || !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, %v; want %q", c.name, got, err, c.want)
		}
	}
}

// A command is typed, entered a minute later, and followed by events with impossible times.
func TestTimes(t *testing.T) {
	recording := header(80, 24) + event(1, "o", "$ reboot") + event(61, "o", "\r\n") + event(-5, "m", "early") + event(1e300, "m", "late")

	var got []int64
	testcheck.NoError(t, Read(t.Context(), strings.NewReader(recording), func(l Line) error {
		got = append(got, int64(l.At))
		return nil
	}))

	if want := []int64{1061, 1061, 1000 + maxSeconds}; !slices.Equal(got, want) {
		t.Errorf("got the times %v, want %v", got, want)
	}
}

// A recording breaks off in the middle of an event. What was on the screen by then is not lost.
func TestDamagedRecording(t *testing.T) {
	var got []string

	err := Read(t.Context(), strings.NewReader(header(80, 24)+shown("$ id")+`[1,"o`), collect(&got))

	if want := []string{"screen: $ id"}; err == nil || !slices.Equal(got, want) {
		t.Errorf("got %q, %v; want %q and an error", got, err, want)
	}
}

// A caller that has given up is not kept waiting for the rest of a recording.
func TestCancel(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	lines := 0

	err := Read(ctx, strings.NewReader(header(80, 24)+shown(strings.Repeat("line\r\n", 1000))), func(Line) error {
		lines++
		cancel()
		return nil
	})

	if !errors.Is(err, context.Canceled) || lines != 1 {
		t.Errorf("got %d lines and %v, want 1 line and a cancellation", lines, err)
	}
}

// A search finds a text however the screen or the transcript has split or padded it.
func TestSearch(t *testing.T) {
	nearlySplit := strings.Repeat("x", maxLineBytes-3)
	for _, c := range []struct {
		name, events, text string
		want               int
	}{
		{"another case", shown("JÖRG"), "jörg", 1},
		{"a tab", shown("a\tb"), "a b", 1},
		{"an invisible character", shown("pass\u200bwd"), "passwd", 1},
		{"a wrapped word", shown("cat /etc/shadow"), "/etc/shadow", 1},
		{"a word that tmux wrapped", shown("cat /etc/s\x1b[2;1Hhadow"), "/etc/shadow", 1},
		{"a state that Read omits", shown("1111\r2222\r3333\r4444\r5555"), "3333", 1},
		{"a split line", event(0, "stdout.1", nearlySplit+"needle"), "needle", 1},
		{"a split line of a terminal", shown(nearlySplit + "xxxxxxneedle" + nearlySplit), "needle", 1},
		{"just before a split", event(0, "stdout.1", nearlySplit+"abcdef"), "abc", 1},
		{"two lines", shown("nee\r\ndle"), "needle", 0},
		{"no pattern", shown("abc"), "a.c", 0},
	} {
		var got []string

		err := Search(t.Context(), strings.NewReader(header(10, 3)+c.events), c.text, collect(&got))

		if err != nil || len(got) != c.want {
			t.Errorf("%s: got %d lines, %v; want %d", c.name, len(got), err, c.want)
		}
	}
}

// A text that would match every line, or none, is a usage error.
func TestCheckSearch(t *testing.T) {
	for _, text := range []string{"", " \u200b", "a\nb", strings.Repeat("a", maxSearchBytes+1)} {
		if err := CheckSearch(text); !errors.As(err, new(*operator.UsageError)) {
			t.Errorf("%.20q: got %v, want a usage error", text, err)
		}
	}
}
