package storedtext

import "testing"

// These results and error texts are part of the stored format. Do not update them.
func TestFrozen(t *testing.T) {
	const truncated = "the UTF-16 text is truncated in the middle of a character"
	for name, tt := range map[string]struct{ stored, want, wantErr string }{
		"empty":                    {},
		"clean":                    {stored: "naïve\n", want: "naïve\n"},
		"line endings":             {stored: "a\r\nb\rc\r\r\n", want: "a\nb\rc\r\n"},
		"mark":                     {stored: "\uFEFFa", want: "a"},
		"two marks":                {stored: "\uFEFF\uFEFFa", want: "\uFEFFa"},
		"NUL":                      {stored: "ab\x00", want: "ab\x00"},
		"UTF-16 LE":                {stored: "\xFF\xFE\xEF\x00\r\x00\n\x00\x3D\xD8\x00\xDE", want: "ï\n😀"},
		"UTF-16 BE":                {stored: "\xFE\xFF\x00\xEF\x00\r\x00\n\xD8\x3D\xDE\x00", want: "ï\n😀"},
		"UTF-16 LE without a mark": {stored: "a\x00\xEF\x00", want: "aï"},
		"UTF-16 BE without a mark": {stored: "\x00a\x00\xEF", want: "aï"},
		"unpaired surrogates":      {stored: "\xFF\xFE\x00\xDC\x00\xDCa\x00\x3D\xD8", want: "\uFFFD\uFFFDa\uFFFD"},
		"UTF-32":                   {stored: "\xFF\xFE\x00\x00a\x00\x00\x00", want: "\x00a\x00"},

		"truncated":                {stored: "\xFF\xFEn\x00a", wantErr: truncated},
		"truncated without a mark": {stored: "n\x00a", wantErr: truncated},
		"code page":                {stored: "eins\nna\xEFve\n", wantErr: "line 2 is not UTF-8 text (byte 0xef): save the file as UTF-8"},
	} {
		got, err := Decode([]byte(tt.stored))

		gotErr := ""
		if err != nil {
			gotErr = err.Error()
		}
		if string(got) != tt.want || gotErr != tt.wantErr {
			t.Errorf("%s: got %q and the error %q; want %q and %q", name, got, gotErr, tt.want, tt.wantErr)
		}
	}
}

func TestUTF8KeepsLineEndingsAndInvalidBytes(t *testing.T) {
	const want = "na\xEFve\r\n"
	if got, err := UTF8([]byte("\uFEFF" + want)); err != nil || string(got) != want {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}
