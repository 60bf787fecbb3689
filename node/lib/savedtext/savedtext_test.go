package savedtext

import (
	"encoding/binary"
	"io"
	"strings"
	"testing"
	"testing/iotest"
	"unicode/utf16"
)

// wide returns text as UTF-16, and adds no byte order mark.
func wide(order binary.AppendByteOrder, text string) string {
	var b []byte
	for _, unit := range utf16.Encode([]rune(text)) {
		b = order.AppendUint16(b, unit)
	}
	return string(b)
}

// savedForms returns text in each encoding that has a byte order mark.
func savedForms(text string) map[string]string {
	marked := "\uFEFF" + text
	return map[string]string{
		"UTF-8":     marked,
		"UTF-16 LE": wide(binary.LittleEndian, marked),
		"UTF-16 BE": wide(binary.BigEndian, marked),
	}
}

func TestDecodeGivesTheCleanText(t *testing.T) {
	long := strings.Repeat("日本語😀\uFFFD\n", 2000) // larger than the library's buffers, and larger as UTF-8
	for _, want := range []string{"", "a", "naïve\nzwei\n", long} {
		windows := strings.ReplaceAll(want, "\n", "\r\n")
		forms := savedForms(windows)
		forms["clean"] = want
		forms["CRLF"] = windows

		for name, saved := range forms {
			if got, err := Decode([]byte(saved)); err != nil || string(got) != want {
				t.Errorf("%s: got %.40q, %v; want %.40q", name, got, err, want)
			}
		}
	}
}

func TestDecodeNamesTheCause(t *testing.T) {
	const unmarked = "UTF-16 without a byte order mark"
	for name, tt := range map[string]struct{ saved, want string }{
		"code page":                 {"eins\nna\xEFve\n", "line 2 is not UTF-8 text"},
		"code page after a mark":    {"\uFEFFna\xEFve", "line 1 is not UTF-8 text"},
		"UTF-16 LE without a mark":  {wide(binary.LittleEndian, "naïve"), unmarked},
		"UTF-16 BE without a mark":  {wide(binary.BigEndian, "naïve"), unmarked},
		"Japanese without a mark":   {wide(binary.LittleEndian, "日本 1"), unmarked},
		"UTF-16 appended to UTF-8":  {"a\n" + wide(binary.LittleEndian, "b\n"), "line 2 has a NUL byte"},
		"UTF-32 LE":                 {"\xFF\xFE\x00\x00a\x00\x00\x00", "UTF-32"},
		"UTF-32 BE":                 {"\x00\x00\xFE\xFF\x00\x00\x00a", "UTF-32"},
		"half a code unit":          {"\xFF\xFEn\x00a", "truncated"},
		"half a surrogate pair":     {"\xFF\xFEn\x00\x3D\xD8", "truncated"},
		"unpaired surrogate":        {"\xFE\xFF\xDC\x00\x00a", "invalid character"},
		"surrogate beside a U+FFFD": {"\xFF\xFE\xFD\xFF\x3D\xD8a\x00", "invalid character"},
	} {
		got, err := Decode([]byte(tt.saved))
		if err == nil || !strings.Contains(err.Error(), tt.want) || !strings.Contains(err.Error(), "as UTF-8") {
			t.Errorf("%s: got %q, %v; want an error with %q and the fix", name, got, err, tt.want)
		}
	}
}

func TestReaderChangesOnlyTheEncoding(t *testing.T) {
	const text = "naïve 😀\uFFFD\r\n"
	const legacy = "na\xEFve\x00"
	wants := map[string]string{legacy: legacy}
	for _, saved := range savedForms(text) {
		wants[saved] = text
	}

	for saved, want := range wants {
		got, err := io.ReadAll(NewReader(iotest.OneByteReader(strings.NewReader(saved))))
		if err != nil || string(got) != want {
			t.Errorf("%q: got %q, %v; want %q", saved, got, err, want)
		}
	}
}
