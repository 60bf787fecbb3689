package s3export

import (
	"slices"
	"strings"
	"testing"

	"fleet/node/lib/testcheck"
)

func TestMasker(t *testing.T) {
	secrets := [][]byte{[]byte("hunter2\n"), []byte("er2345"), []byte("hunt"), []byte("no"), []byte("line 1\nline 2"), []byte("MIIEvQIBADAN\r\n  BgkqhkiG9w0B\n")}
	for text, want := range map[string]string{
		"":                                   "",
		"no secret, hun":                     "no secret, hun",
		"> MIIEvQIBADAN BgkqhkiG9w0B line 1": "> *** *** line 1",
		"password=hunter2":                   "password=***",
		"hunter2345 hunter2hunt!":            "*** ******!",
		"key:\nline 1\nline 2\n.":            "key:\n***\n.",
	} {
		for size := 1; size <= len(text)+1; size++ {
			var got strings.Builder
			m := newMasker(&got, secrets)
			for piece := range slices.Chunk([]byte(text), size) {
				_, err := m.Write(piece)
				testcheck.NoError(t, err)
			}
			testcheck.NoError(t, m.Close())
			if got.String() != want {
				t.Errorf("%q in pieces of %d: got %q, want %q", text, size, got.String(), want)
			}
		}
	}
}
