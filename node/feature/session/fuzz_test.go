package session

import (
	"bytes"
	"os"
	"strings"
	"testing"
)

// A compromised host controls its recordings, which auditors play in their terminals.
func FuzzReplay(f *testing.F) {
	released, err := os.ReadFile("testdata/corpus/0.2.0/session.cast")
	if err != nil {
		f.Fatal(err)
	}
	f.Add(released)
	f.Add([]byte(`{"version":2}` + "\n" + `[0,"m","\u001b[6n"]` + "\n" + `[1,"stdout.1","G1s2bg=="]` + "\n" + `[2,"o","\u001b]52;c;x\u0007"]`))
	f.Fuzz(func(t *testing.T, b []byte) {
		r, err := OpenRecording(bytes.NewReader(b))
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
