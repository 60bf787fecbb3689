// Package savedtext decodes a user's text file where it enters the program. A file is UTF-8, or
// else UTF-16 with a byte order mark. No other encoding is guessed, and no character is replaced.
//
// Content that a fleet has stored is read by package storedtext instead.
package savedtext

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// Decode returns a file as UTF-8 with LF line endings and no byte order mark.
func Decode(b []byte) ([]byte, error) {
	text, err := UTF8(b)
	if err != nil {
		return nil, err
	}
	return bytes.ReplaceAll(text, []byte("\r\n"), []byte("\n")), nil
}

// UTF8 is like Decode, but keeps the line endings.
func UTF8(b []byte) ([]byte, error) {
	text, err := Transcode(b)
	if err != nil {
		return nil, err
	}

	number := 0
	for line := range bytes.Lines(text) {
		number++
		if !utf8.Valid(line) {
			return nil, NotUTF8(number)
		}
	}
	return text, nil
}

// NotUTF8 returns the error for a line with invalid UTF-8, as in a legacy code page.
func NotUTF8(line int) error {
	return fmt.Errorf("line %d is not UTF-8 text: save the file as UTF-8", line)
}

// Transcode is like UTF8, but leaves invalid UTF-8 to the caller. It is for formats that can have it
// in places, such as comments.
func Transcode(b []byte) ([]byte, error) {
	text, err := io.ReadAll(NewReader(bytes.NewReader(b)))
	if err != nil {
		return nil, err
	}

	if before, _, found := bytes.Cut(text, []byte{0}); found {
		return nil, fmt.Errorf("line %d has a NUL byte, so it is not UTF-8 text, but binary data, UTF-32, "+
			"or UTF-16 without a byte order mark: save the file as UTF-8", 1+bytes.Count(before, []byte("\n")))
	}
	if IsUTF16(b) && hasReplacements(b, text) {
		return nil, errors.New("the UTF-16 text is truncated or has an invalid character: copy the file again, or save it as UTF-8")
	}
	return text, nil
}

// NewReader decodes a stream by its byte order mark. The caller's parser must reject what is not text.
func NewReader(r io.Reader) io.Reader {
	return transform.NewReader(r, unicode.BOMOverride(transform.Nop))
}

// IsUTF16 reports whether a file starts with a byte order mark of UTF-16.
func IsUTF16(b []byte) bool { return len(b) >= 2 && replacementUnits[string(b[:2])] != "" }

// replacementUnits maps each byte order mark of UTF-16 to U+FFFD in that byte order.
var replacementUnits = map[string]string{"\xff\xfe": "\xfd\xff", "\xfe\xff": "\xff\xfd"}

// hasReplacements reports whether the decoder has written U+FFFD for damage in a UTF-16 file.
func hasReplacements(saved, text []byte) bool {
	original := 0
	for unit := range slices.Chunk(saved, 2) {
		if string(unit) == replacementUnits[string(saved[:2])] {
			original++
		}
	}
	return bytes.Count(text, []byte("\uFFFD")) > original
}
