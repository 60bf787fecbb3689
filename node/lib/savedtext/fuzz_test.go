package savedtext

import (
	"bytes"
	"io"
	"maps"
	"slices"
	"testing"
	"testing/iotest"
	"unicode/utf8"

	"fleet/node/lib/storedtext"
)

func FuzzDecode(f *testing.F) {
	for _, seed := range []string{
		"a\r\nb", "\xef\xbb\xbfa", "\xff\xfea\x00\x00\xd8", "\xfe\xff\x00a\x00", "\xfe\xff\xff\xfd\xd8\x3d\xde\x00", "a\x00b\x00", "caf\xe9",
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		text, err := Transcode(b)
		streamed, streamErr := io.ReadAll(NewReader(iotest.OneByteReader(bytes.NewReader(b))))
		if err == nil && (streamErr != nil || !bytes.Equal(text, streamed)) {
			t.Fatalf("%q gives %q, %v, but as a stream %q, %v", b, text, err, streamed, streamErr)
		}

		decoded, err := Decode(b)
		if err != nil {
			return
		}
		if !utf8.Valid(decoded) {
			t.Errorf("%q is decoded as %q, which is not UTF-8", b, decoded)
		}

		// Nothing is lost or replaced, if the file is one way to save its text.
		forms := slices.Collect(maps.Values(savedForms(string(text))))
		if !bytes.Equal(b, text) && !slices.Contains(forms, string(b)) {
			t.Errorf("%q is decoded as the different text %q", b, text)
		}

		// Otherwise the digest of a file would depend on the release that stores it.
		if stored, err := storedtext.Decode(b); err != nil || !bytes.Equal(decoded, stored) {
			t.Errorf("%q is decoded as %q, but by storedtext as %q, %v", b, decoded, stored, err)
		}
	})
}
