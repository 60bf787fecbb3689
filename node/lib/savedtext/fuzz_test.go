package savedtext

import (
	"testing"
	"unicode/utf8"
)

func FuzzDecode(f *testing.F) {
	for _, seed := range []string{"a\r\nb", "\xef\xbb\xbfa", "\xff\xfea\x00\x00\xd8", "\xfe\xff\x00a\x00", "a\x00b\x00", "caf\xe9"} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		if text, err := Decode(b); err == nil && !utf8.Valid(text) {
			t.Errorf("%q is decoded as %q, which is not UTF-8", b, text)
		}
	})
}
