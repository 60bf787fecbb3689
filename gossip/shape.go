package gossip

import (
	"encoding/binary"
	"slices"
)

// memberlist encodes each message as a flat msgpack map. This strict parser rejects unknown or
// duplicate fields, nested values and wrong types, so that memberlist's decoder only sees
// input that memberlist could have written.

// Type bytes from the msgpack specification. The "fix" types hold a value or length in their low bits.
const (
	packMaxFixInt = 0x7f
	packFixMap    = 0x80
	packFixStr    = 0xa0
	packNil       = 0xc0
	packFalse     = 0xc2
	packTrue      = 0xc3
	packBin8      = 0xc4
	packBin16     = 0xc5
	packUint8     = 0xcc
	packUint16    = 0xcd
	packUint32    = 0xce
	packUint64    = 0xcf
	packInt8      = 0xd0
	packInt16     = 0xd1
	packInt32     = 0xd2
	packInt64     = 0xd3
	packStr8      = 0xd9
	packStr16     = 0xda
	packMap16     = 0xde
)

// The bits of a "fix" type byte that hold the length.
const (
	fixMapLength = 0x0f
	fixStrLength = 0x1f
)

// kind is a field's type. Any field may also be nil.
type kind uint8

const (
	number kind = iota // 0 to 2^64-1
	raw                // text or bytes, which memberlist's msgpack does not tell apart
	ipAddr             // like raw, but 0, 4 or 16 bytes long
	boolean
)

// field is one field of a message.
type field struct {
	kind kind
	max  uint64                   // largest number, or longest text
	set  func(c *claims, v value) // stores the value in claims; nil if the filter ignores the field
}

type value struct {
	num   uint64
	raw   []byte
	truth bool
	at    []byte // the encoded value, aliasing the message
}

const (
	max16 = 1<<16 - 1
	max32 = 1<<32 - 1
)

// fields lists all known fields. A name has the same meaning in every message type.
var fields = map[string]field{
	"SeqNo":        {kind: number, max: max32},
	"Node":         {kind: raw, max: nameSize, set: func(c *claims, v value) { c.node = v.raw }},
	"Name":         {kind: raw, max: nameSize, set: func(c *claims, v value) { c.node = v.raw }},
	"From":         {kind: raw, max: nameSize},
	"SourceAddr":   {kind: ipAddr},
	"SourcePort":   {kind: number, max: max16},
	"SourceNode":   {kind: raw, max: nameSize},
	"Target":       {kind: ipAddr},
	"Addr":         {kind: ipAddr, set: func(c *claims, v value) { c.addr = v.raw }},
	"Port":         {kind: number, max: max16},
	"Nack":         {kind: boolean},
	"Payload":      {kind: raw, max: 64},
	"Meta":         {kind: raw, max: 512, set: func(c *claims, v value) { c.meta = v.raw }},
	"Vsn":          {kind: raw, max: 16, set: func(c *claims, v value) { c.vsn = v.raw }},
	"Incarnation":  {kind: number, max: max32, set: func(c *claims, v value) { c.incarnation = v.num }},
	"State":        {kind: number, max: 255, set: func(c *claims, v value) { c.state, c.stateAt = v.num, v.at }},
	"Nodes":        {kind: number, max: max32, set: func(c *claims, v value) { c.nodes = v.num }},
	"UserStateLen": {kind: number, max: max32, set: func(c *claims, v value) { c.userState = v.num }},
	"Join":         {kind: boolean, set: func(c *claims, v value) { c.join = v.truth }},
	"Error":        {kind: raw, max: maxText},
}

// shape names the fields that a message may have.
type shape []string

var (
	pingShape    = shape{"SeqNo", "Node", "SourceAddr", "SourcePort", "SourceNode"}
	ackShape     = shape{"SeqNo", "Payload"}
	accuseShape  = shape{"Incarnation", "Node", "From"}
	headerShape  = shape{"Nodes", "UserStateLen", "Join"}
	stateShape   = shape{"Name", "Addr", "Port", "Meta", "Incarnation", "State", "Vsn"}
	packetShapes = map[byte]shape{ // alone or in a compound
		msgPing:         pingShape,
		msgIndirectPing: {"SeqNo", "Target", "Port", "Node", "Nack", "SourceAddr", "SourcePort", "SourceNode"},
		msgAck:          ackShape,
		msgNack:         {"SeqNo"},
		msgSuspect:      accuseShape,
		msgDead:         accuseShape,
		msgAlive:        {"Incarnation", "Node", "Addr", "Port", "Meta", "Vsn"},
	}
	streamShapes = map[byte]shape{ // push/pull is handled separately
		msgPing:  pingShape,
		msgAck:   ackShape,
		msgError: {"Error"},
	}
)

// read parses one map and returns its claims and the remaining bytes.
func (s shape) read(b []byte) (claims, []byte, error) {
	var c claims
	n, b, ok := mapHeader(b)
	if !ok || n > len(s) {
		return c, nil, errMalformed
	}

	seen := 0 // a bit per field
	for range n {
		key, rest, ok := readRaw(b)
		if !ok {
			return c, nil, errMalformed
		}
		i := slices.Index(s, string(key))
		if i < 0 || seen&(1<<i) != 0 {
			return c, nil, errMalformed
		}
		seen |= 1 << i

		var v value
		f := fields[s[i]]
		if v, b, ok = f.readValue(rest); !ok {
			return c, nil, errMalformed
		}
		if f.set != nil {
			f.set(&c, v)
		}
	}
	return c, b, nil
}

func (f field) readValue(b []byte) (value, []byte, bool) {
	if len(b) == 0 {
		return value{}, nil, false
	}
	if b[0] == packNil {
		return value{}, b[1:], true
	}

	var v value
	var rest []byte
	ok := false
	switch f.kind {
	case number:
		v.num, rest, ok = readNumber(b)
		ok = ok && v.num <= f.max
	case raw:
		v.raw, rest, ok = readRaw(b)
		ok = ok && uint64(len(v.raw)) <= f.max
	case ipAddr:
		v.raw, rest, ok = readRaw(b)
		ok = ok && (len(v.raw) == 0 || len(v.raw) == 4 || len(v.raw) == 16)
	case boolean:
		v.truth = b[0] == packTrue
		rest = b[1:]
		ok = b[0] == packFalse || b[0] == packTrue
	}
	if !ok {
		return value{}, nil, false
	}

	v.at = b[:len(b)-len(rest)]
	return v, rest, true
}

// mapHeader parses the start of a map, and returns its number of entries.
func mapHeader(b []byte) (entries int, rest []byte, ok bool) {
	switch {
	case len(b) >= 1 && b[0]&^fixMapLength == packFixMap:
		return int(b[0] & fixMapLength), b[1:], true
	case len(b) >= 3 && b[0] == packMap16:
		return int(binary.BigEndian.Uint16(b[1:])), b[3:], true
	}
	return 0, nil, false
}

// readRaw parses a string or a byte slice: a type byte, up to two bytes of length, and the data.
func readRaw(b []byte) (data, rest []byte, ok bool) {
	if len(b) == 0 {
		return nil, nil, false
	}

	var size, head int
	switch c := b[0]; {
	case c&^fixStrLength == packFixStr:
		size, head = int(c&fixStrLength), 1
	case (c == packStr8 || c == packBin8) && len(b) >= 2:
		size, head = int(b[1]), 2
	case (c == packStr16 || c == packBin16) && len(b) >= 3:
		size, head = int(binary.BigEndian.Uint16(b[1:])), 3
	default: // no valid field needs a 32-bit length
		return nil, nil, false
	}

	if size > len(b)-head {
		return nil, nil, false
	}
	return b[head : head+size], b[head+size:], true
}

// readNumber parses a big-endian integer, and rejects a negative one. b must not be empty.
func readNumber(b []byte) (uint64, []byte, bool) {
	if b[0] <= packMaxFixInt {
		return uint64(b[0]), b[1:], true
	}

	var width int
	switch b[0] {
	case packUint8, packInt8:
		width = 1
	case packUint16, packInt16:
		width = 2
	case packUint32, packInt32:
		width = 4
	case packUint64, packInt64:
		width = 8
	default:
		return 0, nil, false
	}
	if len(b) < 1+width {
		return 0, nil, false
	}

	var n uint64
	for _, c := range b[1 : 1+width] {
		n = n<<8 | uint64(c)
	}
	signed := b[0] >= packInt8
	signBit := b[1] & 0x80
	if signed && signBit != 0 {
		return 0, nil, false // negative
	}
	return n, b[1+width:], true
}
