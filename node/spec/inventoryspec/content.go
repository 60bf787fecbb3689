package inventoryspec

import (
	"bytes"
	"cmp"
	"compress/flate"
	"errors"
	"fmt"
	"io"
	"reflect"
	"strings"
	"sync"
	"time"
	"unicode"
	"unicode/utf8"

	"fleet/node/fleet"
	"fleet/node/lib/bounded"
	"fleet/node/lib/wire"
	"fleet/node/storedreason"
)

// Limits of one report part. They match those of AWS, except for the byte sizes.
const (
	MaxRows       = 10_000
	MaxAttributes = 50
	MaxName       = 64      // bytes of an attribute's name
	MaxText       = 4096    // bytes of one value
	MaxContent    = 8 << 20 // bytes of all text of a part
	MaxPacked     = 1 << 20 // compressed bytes, as stored and sent
)

// Content is the data of one report part: rows of text, with named attributes as columns.
type Content struct {
	Attributes []string   `msgpack:"a"`
	Rows       [][]string `msgpack:"r"` // each as long as Attributes

	captured time.Time // if a custom type's file states it; not packed
}

// Captured returns the time that a custom type's file states, or zero.
func (c Content) Captured() time.Time { return c.captured }

// Rows converts a list of one of the structs in Types to a Content.
func Rows[T any](list []T) Content {
	t := reflect.TypeFor[T]()
	c := Content{Attributes: make([]string, t.NumField()), Rows: make([][]string, len(list))}
	for i := range c.Attributes {
		c.Attributes[i] = t.Field(i).Name
	}

	for i := range list {
		v := reflect.ValueOf(&list[i]).Elem()
		row := make([]string, t.NumField())
		for f := range row {
			if at, ok := v.Field(f).Interface().(time.Time); !ok {
				row[f] = Sanitize(v.Field(f).String())
			} else if !at.IsZero() {
				row[f] = at.UTC().Format(time.RFC3339)
			}
		}
		c.Rows[i] = row
	}
	return c
}

// writers pools compressors: each allocates almost a megabyte, and a host packs a dozen parts
// in a row.
var writers = sync.Pool{New: func() any {
	w, _ := flate.NewWriter(nil, flate.DefaultCompression) // the level is valid
	return w
}}

var readers = sync.Pool{New: func() any { return flate.NewReader(nil) }}

// Pack encodes and compresses c for storage and transfer. Equal contents give equal bytes, and
// so equal digests.
func (c Content) Pack() ([]byte, error) {
	if err := c.check(); err != nil {
		return nil, err
	}
	body, err := wire.Marshal(&c)
	if err != nil {
		return nil, err
	}

	var packed bytes.Buffer
	w := writers.Get().(*flate.Writer)
	defer writers.Put(w)
	w.Reset(&packed)
	if _, err := w.Write(body); err != nil {
		return nil, err
	}
	if err := w.Close(); err != nil {
		return nil, err
	}

	if packed.Len() > MaxPacked {
		return nil, fleet.Errorf(fleet.TooLarge, "inventory data has %d bytes after compression; the limit is %d", packed.Len(), MaxPacked)
	}
	return packed.Bytes(), nil
}

// Unpack decodes and validates the output of Pack, which comes from another host.
func Unpack(packed []byte) (Content, error) {
	if len(packed) > MaxPacked {
		return Content{}, fleet.Errorf(fleet.TooLarge, "compressed inventory data is too large (%d bytes)", len(packed))
	}

	// Each value has a length prefix of up to five bytes.
	const limit = 2 * MaxContent
	r := readers.Get().(io.Reader)
	defer readers.Put(r)
	_ = r.(flate.Resetter).Reset(bytes.NewReader(packed), nil) // never fails
	body, err := bounded.Read(r, limit)
	if err != nil {
		return Content{}, fleet.Errorf(cmp.Or(fleet.KindOf(err), fleet.Invalid), "inventory data: %w", err)
	}

	var c Content
	if err := wire.Unmarshal(body, &c); err != nil {
		return Content{}, fleet.Errorf(fleet.Invalid, "inventory data: %w", err)
	}
	return c, c.check()
}

func (c Content) check() error {
	bad := func(kind fleet.Kind, format string, args ...any) error {
		return fleet.Errorf(kind, "inventory data: %s", fmt.Sprintf(format, args...))
	}

	if len(c.Rows) > MaxRows {
		return bad(fleet.TooLarge, "%d rows; the limit is %d", len(c.Rows), MaxRows)
	}
	if len(c.Attributes) > MaxAttributes {
		return bad(fleet.TooLarge, "%d attributes; the limit is %d", len(c.Attributes), MaxAttributes)
	}
	for _, name := range c.Attributes {
		if name == "" || len(name) > MaxName {
			return bad(fleet.Invalid, "an attribute name must have 1 to %d bytes", MaxName)
		}
	}

	all := 0
	for _, row := range c.Rows {
		if len(row) != len(c.Attributes) {
			return bad(fleet.Invalid, "a row has %d values, but there are %d attributes", len(row), len(c.Attributes))
		}
		for i, text := range row {
			if len(text) > MaxText {
				return bad(fleet.TooLarge, "%s has %d bytes; the limit is %d", c.Attributes[i], len(text), MaxText)
			}
			all += len(text)
		}
	}
	if all > MaxContent {
		return bad(fleet.TooLarge, "%d bytes of text; the limit is %d", all, MaxContent)
	}
	return nil
}

// Sanitize reduces untrusted input to one line of valid UTF-8, of at most MaxText bytes.
func Sanitize[T ~string | ~[]byte](b T) string {
	if len(b) > MaxText {
		b = b[:MaxText]
	}

	// Printable ASCII needs no changes.
	clean := true
	for i := range len(b) {
		clean = clean && b[i] >= ' ' && b[i] < 0x7f
	}
	if clean {
		return string(b)
	}

	s := strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return ' '
		}
		return r
	}, strings.ToValidUTF8(string(b), "\uFFFD"))

	// A replacement character can be longer than the bytes that it replaces.
	for len(s) > MaxText {
		_, size := utf8.DecodeLastRuneInString(s)
		s = s[:len(s)-size]
	}
	return strings.TrimSpace(s)
}

// ErrUnsupported is returned by a collector that does not work on this kind of host. It
// distinguishes "unknown" from an empty result.
var ErrUnsupported = errors.New(storedreason.UnsupportedPrefix)

// Part is a report's entry for one type.
type Part struct {
	Type     string       `msgpack:"t"`
	Digest   fleet.Digest `msgpack:"d"` // digest of the packed content; zero if never collected
	Size     uint32       `msgpack:"z"` // size of the packed content in bytes
	Captured int64        `msgpack:"c"` // when the content was last collected
	Problem  string       `msgpack:"p"` // why the content is stale or missing; "" on success
}

// Unsupported reports whether this kind of host cannot collect the type.
func (p Part) Unsupported() bool { return storedreason.IsUnsupported(p.Problem) }
