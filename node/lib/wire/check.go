package wire

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
)

// Errors of Check. Callers rarely tell them apart; tests do.
var (
	ErrTruncated = errors.New("msgpack: a declared length or count is larger than the rest of the input")
	ErrTooDeep   = fmt.Errorf("msgpack: nested deeper than %d", MaxDepth)
	ErrTrailing  = errors.New("msgpack: trailing bytes after the value")
	ErrType      = errors.New("msgpack: extension types and unassigned codes are not accepted")
	ErrKey       = errors.New("msgpack: a map key is duplicated, or is not a string or integer")
)

// Check walks one msgpack value without allocating what it declares: every
// count must fit the bytes that remain, nesting is bounded, map keys are text
// or integers and occur once, extensions are refused, nothing follows the value.
func Check(b []byte) error {
	rest, err := checkValue(b, 0)
	if err != nil {
		return err
	}
	if len(rest) != 0 {
		return ErrTrailing
	}
	return nil
}

// parseHeader parses the type code at the start of b. It returns the value's kind and its payload
// length or element count.
func parseHeader(b []byte) (kind byte, n uint64, rest []byte, err error) {
	if len(b) == 0 {
		return 0, 0, nil, ErrTruncated
	}
	c := b[0]
	rest = b[1:]

	sized := func(kind byte, width int) (byte, uint64, []byte, error) {
		if len(rest) < width {
			return 0, 0, nil, ErrTruncated
		}
		var n uint64
		switch width {
		case 1:
			n = uint64(rest[0])
		case 2:
			n = uint64(binary.BigEndian.Uint16(rest))
		case 4:
			n = uint64(binary.BigEndian.Uint32(rest))
		}
		return kind, n, rest[width:], nil
	}

	// These codes hold a small value or length in their low bits.
	switch {
	case c <= 0x7f, c >= 0xe0: // small integers
		return kindInt, 0, rest, nil
	case c <= 0x8f:
		return kindMap, uint64(c & 0x0f), rest, nil
	case c <= 0x9f:
		return kindArray, uint64(c & 0x0f), rest, nil
	case c <= 0xbf:
		return kindText, uint64(c & 0x1f), rest, nil
	}

	// The other codes imply the payload's length, or are followed by it.
	switch c {
	case 0xc0, 0xc2, 0xc3: // nil, false, true
		return kindOther, 0, rest, nil
	case 0xc4: // bin8
		return sized(kindBytes, 1)
	case 0xc5: // bin16
		return sized(kindBytes, 2)
	case 0xc6: // bin32
		return sized(kindBytes, 4)
	case 0xca: // float32
		return kindOther, 4, rest, nil
	case 0xcb: // float64
		return kindOther, 8, rest, nil
	case 0xcc, 0xd0: // uint8, int8
		return kindInt, 1, rest, nil
	case 0xcd, 0xd1: // uint16, int16
		return kindInt, 2, rest, nil
	case 0xce, 0xd2: // uint32, int32
		return kindInt, 4, rest, nil
	case 0xcf, 0xd3: // uint64, int64
		return kindInt, 8, rest, nil
	case 0xd9: // str8
		return sized(kindText, 1)
	case 0xda: // str16
		return sized(kindText, 2)
	case 0xdb: // str32
		return sized(kindText, 4)
	case 0xdc: // array16
		return sized(kindArray, 2)
	case 0xdd: // array32
		return sized(kindArray, 4)
	case 0xde: // map16
		return sized(kindMap, 2)
	case 0xdf: // map32
		return sized(kindMap, 4)
	}
	return 0, 0, nil, ErrType
}

const (
	kindOther = iota
	kindInt
	kindText
	kindBytes
	kindArray
	kindMap
)

func checkValue(b []byte, depth int) ([]byte, error) {
	kind, n, rest, err := parseHeader(b)
	if err != nil {
		return nil, err
	}
	switch kind {
	case kindArray, kindMap:
		if depth >= MaxDepth {
			return nil, ErrTooDeep
		}
		least := n // each element takes a byte at least, each pair two
		if kind == kindMap {
			least = 2 * n
		}
		if least > uint64(len(rest)) {
			return nil, ErrTruncated
		}
		if kind == kindMap {
			return checkMap(rest, n, depth+1)
		}
		for range n {
			if rest, err = checkValue(rest, depth+1); err != nil {
				return nil, err
			}
		}
		return rest, nil
	default:
		if n > uint64(len(rest)) {
			return nil, ErrTruncated
		}
		return rest[n:], nil
	}
}

// keySet detects the repeated keys of one map. Strings and integers have several encodings, so it
// compares decoded keys.
type keySet struct {
	pairs uint64 // the size of the map

	// Most maps are small and have text keys. Keeping those in an array allocates nothing.
	few    [24][]byte
	numFew int

	others map[string]bool // a prefix keeps text and integers apart
}

// addText records a text key, and reports whether it is new.
func (s *keySet) addText(text []byte) bool {
	if s.pairs > uint64(len(s.few)) {
		return s.add("t" + string(text))
	}

	if slices.ContainsFunc(s.few[:s.numFew], func(k []byte) bool { return bytes.Equal(k, text) }) {
		return false
	}
	s.few[s.numFew] = text
	s.numFew++
	return true
}

// add records a key that has its prefix, and reports whether it is new.
func (s *keySet) add(key string) bool {
	if s.others[key] {
		return false
	}
	if s.others == nil {
		s.others = map[string]bool{}
	}
	s.others[key] = true
	return true
}

// checkMap checks the n pairs at the start of b, and returns the bytes after them.
func checkMap(b []byte, n uint64, depth int) ([]byte, error) {
	keys := keySet{pairs: n}
	for range n {
		kind, length, body, err := parseHeader(b)
		if err != nil {
			return nil, err
		}
		if length > uint64(len(body)) {
			return nil, ErrTruncated
		}

		accepted := false
		switch kind {
		case kindInt:
			accepted = keys.add(intKey(b[0], body[:length]))
		case kindText:
			accepted = keys.addText(body[:length])
		}
		if !accepted {
			return nil, ErrKey
		}

		if b, err = checkValue(body[length:], depth); err != nil {
			return nil, err
		}
	}
	return b, nil
}

// intKey returns the same text for every encoding of an integer.
func intKey(code byte, payload []byte) string {
	var v int64
	unsigned := false
	switch code {
	case 0xcc: // uint8
		v = int64(payload[0])
	case 0xcd: // uint16
		v = int64(binary.BigEndian.Uint16(payload))
	case 0xce: // uint32
		v = int64(binary.BigEndian.Uint32(payload))
	case 0xcf: // uint64
		v = int64(binary.BigEndian.Uint64(payload))
		unsigned = v < 0 // too large for an int64
	case 0xd0: // int8
		v = int64(int8(payload[0]))
	case 0xd1: // int16
		v = int64(int16(binary.BigEndian.Uint16(payload)))
	case 0xd2: // int32
		v = int64(int32(binary.BigEndian.Uint32(payload)))
	case 0xd3: // int64
		v = int64(binary.BigEndian.Uint64(payload))
	default:
		v = int64(int8(code)) // a small integer is its own code
	}
	if unsigned {
		return fmt.Sprintf("u%d", uint64(v))
	}
	return fmt.Sprintf("i%d", v)
}
