package playback

import (
	"bytes"
	"os"
	"regexp"
	"strings"
	"testing"

	"fleet/node/lib/testcheck"
	"fleet/node/protocol/sessioncast"
)

// A compromised host controls its recordings, which auditors play in their terminals.
func FuzzReplay(f *testing.F) {
	released, err := os.ReadFile("../../feature/session/testdata/corpus/0.2.0/session.cast")
	if err != nil {
		f.Fatal(err)
	}
	f.Add(released)
	f.Add([]byte(`{"version":2}` + "\n" + `[0,"m","\u001b[6n"]` + "\n" + `[1,"stdout.1","G1s2bg=="]` + "\n" + `[2,"o","\u001b]52;c;x\u0007"]`))
	f.Fuzz(func(t *testing.T, b []byte) {
		r, err := sessioncast.OpenRecording(bytes.NewReader(b))
		if err != nil {
			return
		}
		var screen strings.Builder
		_ = Player{}.Play(t.Context(), &screen, r) // what was shown before an error must be safe too
		if rest := harmless.ReplaceAllString(screen.String(), ""); strings.ContainsAny(rest, "\x1b\x05\a\u009b\u009d\u0090") {
			t.Errorf("the terminal received %q", screen.String())
		}
	})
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

// A user, or a binary file, starts a control string and never ends it. The user's terminal goes on
// at the next escape sequence, so the replay must not hide the rest of the session.
func TestUnfinishedControlString(t *testing.T) {
	for in, want := range map[string]string{
		"\x1b]0;title\x1b[1m$ id": "\x1b[1m$ id",
		"\x1bX\r\n$ id":           "\n$ id",
		"\x1bP\x1b\x1b[6n$ id":    "$ id",
	} {
		var out strings.Builder

		testcheck.NoError(t, (&safeScreen{to: &out}).write(in))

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
