// Package storedtext is the frozen reader of text that a fleet has stored, such as documents and
// package manifests. Use package savedtext for a user's file.
//
// The API stores content as the client sends it, and voters and hosts of different releases must
// read it alike. The results and the error texts also reach signed records. So this package must
// not change, although it guesses UTF-16 without a byte order mark, and replaces an unpaired
// surrogate with U+FFFD. Other rules need a new feature level, and this reader stays for older data.
package storedtext

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"unicode/utf16"
	"unicode/utf8"
)

var (
	markUTF8 = []byte{0xEF, 0xBB, 0xBF}
	markLE   = []byte{0xFF, 0xFE}
	markBE   = []byte{0xFE, 0xFF}
)

// Decode returns text as UTF-8 with LF line endings and no byte order mark. It rejects legacy
// code pages (Windows-1252, Latin-1), which cannot be detected reliably. The result can share
// memory with b.
func Decode(b []byte) ([]byte, error) {
	text, err := UTF8(b)
	if err != nil {
		return nil, err
	}
	if i := badByte(text); i >= 0 {
		line := 1 + bytes.Count(text[:i], []byte("\n"))
		return nil, fmt.Errorf("line %d is not UTF-8 text (byte 0x%02x): save the file as UTF-8", line, text[i])
	}
	if !bytes.Contains(text, []byte("\r\n")) {
		return slices.Clip(text), nil
	}
	return bytes.ReplaceAll(text, []byte("\r\n"), []byte("\n")), nil
}

// UTF8 removes the byte order mark and converts UTF-16 to UTF-8. It changes nothing else.
func UTF8(b []byte) ([]byte, error) {
	var order binary.ByteOrder
	switch {
	case bytes.HasPrefix(b, markUTF8):
		return b[len(markUTF8):], nil
	case bytes.HasPrefix(b, markLE):
		b = b[len(markLE):]
		order = binary.LittleEndian
	case bytes.HasPrefix(b, markBE):
		b = b[len(markBE):]
		order = binary.BigEndian
	case len(b) >= 2 && b[0] != 0 && b[1] == 0: // UTF-16 without a BOM; other text has no zero bytes
		order = binary.LittleEndian
	case len(b) >= 2 && b[0] == 0 && b[1] != 0:
		order = binary.BigEndian
	default:
		return b, nil
	}

	if len(b)%2 != 0 {
		return nil, errors.New("the UTF-16 text is truncated in the middle of a character")
	}
	units := make([]uint16, len(b)/2)
	for i := range units {
		units[i] = order.Uint16(b[2*i:])
	}
	return []byte(string(utf16.Decode(units))), nil
}

// badByte returns the offset of the first invalid UTF-8 byte, or -1.
func badByte(b []byte) int {
	for i := 0; i < len(b); {
		r, size := utf8.DecodeRune(b[i:])
		if r == utf8.RuneError && size == 1 {
			return i
		}
		i += size
	}
	return -1
}
