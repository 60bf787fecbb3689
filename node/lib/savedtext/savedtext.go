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

var (
	errEncoding = errors.New("not UTF-8 text, but binary data, UTF-32, or UTF-16 without a byte order mark: save the file as UTF-8")
	errUTF16    = errors.New("the UTF-16 text is truncated or has an invalid character: copy the file again, or save it as UTF-8")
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
		if bytes.IndexByte(line, 0) >= 0 {
			return nil, fmt.Errorf("line %d has a NUL byte, so it is %w", number, errEncoding)
		}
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

// Transcode is like UTF8, but leaves invalid UTF-8 and NUL bytes to the caller. It is for formats
// that can have them in places, such as comments.
func Transcode(b []byte) ([]byte, error) {
	text, _, err := transform.Bytes(newDecoder(), b)
	if err != nil {
		return nil, err
	}
	return text, nil
}

// NewReader is like Transcode, for a stream.
func NewReader(r io.Reader) io.Reader { return transform.NewReader(r, newDecoder()) }

// IsUTF16 reports whether a file starts with a byte order mark of UTF-16.
func IsUTF16(b []byte) bool { return len(b) >= 2 && replacementUnits[string(b[:2])] != "" }

// replacementUnits maps each byte order mark of UTF-16 to U+FFFD in that byte order.
var replacementUnits = map[string]string{"\xff\xfe": "\xfd\xff", "\xfe\xff": "\xff\xfd"}

// markUTF32 is the little-endian byte order mark of UTF-32, which starts like that of UTF-16.
const markUTF32 = "\xff\xfe\x00\x00"

// A decoder is unicode.BOMOverride, but returns an error where that would garble the text.
type decoder struct {
	transform.Transformer
	started     bool
	replacement string // U+FFFD in the file's encoding, if that is UTF-16
}

func newDecoder() *decoder { return &decoder{Transformer: unicode.BOMOverride(transform.Nop)} }

func (d *decoder) Transform(dst, src []byte, atEOF bool) (nDst, nSrc int, err error) {
	if !d.started {
		if len(src) < len(markUTF32) && !atEOF {
			return 0, 0, transform.ErrShortSrc
		}
		first := src[:min(2, len(src))]
		if slices.Contains(first, 0) || bytes.HasPrefix(src, []byte(markUTF32)) {
			return 0, 0, errEncoding
		}
		d.started = true
		d.replacement = replacementUnits[string(first)]
	}

	nDst, nSrc, err = d.Transformer.Transform(dst, src, atEOF)
	if d.replacement != "" && d.hasReplaced(dst[:nDst], src[:nSrc]) {
		return 0, 0, errUTF16
	}
	return nDst, nSrc, err
}

// hasReplaced reports whether text has a U+FFFD that is not in the UTF-16 that it was decoded from.
func (d *decoder) hasReplaced(text, saved []byte) bool {
	original := 0
	for unit := range slices.Chunk(saved, 2) {
		if string(unit) == d.replacement {
			original++
		}
	}
	return bytes.Count(text, []byte("\uFFFD")) > original
}
