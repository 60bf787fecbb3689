// Package wire encodes structs and decodes untrusted input. It checks length and structure
// before any input reaches a decoder.
//
// Bodies are msgpack maps with short field names. msgpack libraries allocate according to
// declared counts, so five malicious bytes can request gigabytes. Check therefore rejects any
// count that the remaining input cannot hold. Encoding is canonical (sorted map keys, struct
// fields in declaration order), so equal values produce equal bytes.
package wire

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"maps"
	"slices"

	"github.com/vmihailenco/msgpack/v5"
)

// MaxDepth is the deepest nesting that Check accepts.
const MaxDepth = 32

// Marshal encodes v. It fails only for unsupported types, which is a programming error.
func Marshal(v any) ([]byte, error) { return Append(nil, v) }

// Append appends the encoding of v to b.
func Append(b []byte, v any) ([]byte, error) {
	buf := bytes.NewBuffer(b)
	if err := encode(buf, v); err != nil {
		return nil, err
	}
	return buf.Bytes(), nil
}

func encode(to *bytes.Buffer, v any) error {
	enc := msgpack.GetEncoder()
	defer msgpack.PutEncoder(enc)
	enc.Reset(to)
	enc.SetSortMapKeys(true)
	enc.UseCompactInts(true)

	if err := enc.Encode(v); err != nil {
		return fmt.Errorf("encode %T: %w", v, err)
	}
	return nil
}

// Encoder encodes many values in turn, with one buffer. The zero value is ready to use.
type Encoder struct{ buf bytes.Buffer }

// MustEncode is like MustMarshal, but its result is valid only until the next call.
func (e *Encoder) MustEncode(v any) []byte {
	e.buf.Reset()
	if err := encode(&e.buf, v); err != nil {
		panic(err)
	}
	return e.buf.Bytes()
}

// MustMarshal is like Marshal but panics on error. Use it only for fleet's own types.
func MustMarshal(v any) []byte {
	b, err := Marshal(v)
	if err != nil {
		panic(err)
	}
	return b
}

// Unmarshal decodes one checked value into v, which must be zero. Unknown
// fields are ignored: peers of the next release may send them.
func Unmarshal(b []byte, v any) error { return unmarshal(b, v, false) }

// UnmarshalStrict is like Unmarshal but rejects unknown fields. Use it for signed or
// authoritative data. Check already rejects duplicate keys.
func UnmarshalStrict(b []byte, v any) error { return unmarshal(b, v, true) }

func unmarshal(b []byte, v any, strict bool) error {
	if err := Check(b); err != nil {
		return err
	}
	dec := msgpack.NewDecoder(bytes.NewReader(b))
	dec.DisallowUnknownFields(strict)
	if err := dec.Decode(v); err != nil {
		return fmt.Errorf("decode %T: %w", v, err)
	}
	return nil
}

// StringMap encodes a map[string][]string canonically: the library sorts only
// map[string]string and map[string]any.
type StringMap map[string][]string

// EncodeMsgpack writes the keys in ascending order.
func (m StringMap) EncodeMsgpack(enc *msgpack.Encoder) error {
	if err := enc.EncodeMapLen(len(m)); err != nil {
		return err
	}
	for _, k := range slices.Sorted(maps.Keys(m)) {
		if err := enc.EncodeString(k); err != nil {
			return err
		}
		if err := enc.EncodeArrayLen(len(m[k])); err != nil {
			return err
		}
		for _, s := range m[k] {
			if err := enc.EncodeString(s); err != nil {
				return err
			}
		}
	}
	return nil
}

// ReadFrame reads one frame {u32 big-endian length, body} of at most max bytes.
// The body is not checked; give it to Unmarshal.
func ReadFrame(r io.Reader, max int) ([]byte, error) {
	var head [4]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return nil, err
	}
	n := binary.BigEndian.Uint32(head[:])
	if int64(n) > int64(max) {
		return nil, fmt.Errorf("frame of %d bytes is over the limit of %d", n, max)
	}
	body := make([]byte, n)
	if _, err := io.ReadFull(r, body); err != nil {
		return nil, fmt.Errorf("frame of %d bytes: %w", n, err)
	}
	return body, nil
}

// ReadMessage reads one frame of at most max bytes and unmarshals its body into v.
func ReadMessage(r io.Reader, max int, v any) error {
	b, err := ReadFrame(r, max)
	if err != nil {
		return err
	}
	return Unmarshal(b, v)
}

// WriteFrame writes one frame in a single Write.
func WriteFrame(w io.Writer, body []byte) error {
	frame := make([]byte, 4+len(body))
	binary.BigEndian.PutUint32(frame, uint32(len(body)))
	copy(frame[4:], body)
	_, err := w.Write(frame)
	return err
}
