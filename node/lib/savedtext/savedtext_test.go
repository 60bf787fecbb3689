package savedtext

import (
	"strings"
	"testing"
)

func TestDecode(t *testing.T) {
	const want = "naïve\nzwei\n"
	for name, saved := range map[string]string{
		"as it is":              want,
		"Windows":               "naïve\r\nzwei\r\n",
		"a mark":                "\xEF\xBB\xBF" + want,
		"a mark, Windows":       "\xEF\xBB\xBFnaïve\r\nzwei\r\n",
		"UTF-16, little endian": "\xFF\xFEn\x00a\x00\xEF\x00v\x00e\x00\r\x00\n\x00z\x00w\x00e\x00i\x00\n\x00",
		"UTF-16, big endian":    "\xFE\xFF\x00n\x00a\x00\xEF\x00v\x00e\x00\n\x00z\x00w\x00e\x00i\x00\n",
		"UTF-16 without a mark": "n\x00a\x00\xEF\x00v\x00e\x00\n\x00z\x00w\x00e\x00i\x00\n\x00",
		"UTF-16 without, big":   "\x00n\x00a\x00\xEF\x00v\x00e\x00\n\x00z\x00w\x00e\x00i\x00\n",
	} {
		if got, err := Decode([]byte(saved)); err != nil || string(got) != want {
			t.Errorf("%s: %q, %v; want %q", name, got, err, want)
		}
	}
	for name, tt := range map[string]struct{ saved, want string }{
		"a code page":   {"eins\nna\xEFve\n", "line 2 is not UTF-8 text (byte 0xef)"},
		"half a UTF-16": {"\xFF\xFEn\x00a", "truncated"},
	} {
		if got, err := Decode([]byte(tt.saved)); err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: %q, %v; want an error with %q", name, got, err, tt.want)
		}
	}
}
