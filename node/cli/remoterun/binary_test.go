package remoterun

import "testing"

func TestIsBinary(t *testing.T) {
	for _, test := range []struct {
		name, output string
		want         bool
	}{
		{"empty", "", false},
		{"UTF-8", "größer \ufffd\n", false},
		{"colors and progress", "\x1b[31m10%\r20%\b\a\x1b[m\x0f\r\n", false},
		{"Latin-1", "un caf\xe9\n", false},
		{"NUL in text", "/sbin/init\x00splash", true},
		{"gzip header", "\x1f\x8b\x08 and then readable bytes", true},
		{"key", "\xf3a\x9c\xe1Zq\x80\xff", true},
		{"protobuf", "\x08\x01\x12\x02hi", true},
	} {
		if got := IsBinary(test.output); got != test.want {
			t.Errorf("%s: got %v, want %v", test.name, got, test.want)
		}
	}
}
