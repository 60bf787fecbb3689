package inventory

import (
	"bytes"
	"cmp"
	"compress/flate"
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
)

// Limits of one part; those of AWS, but for the bytes.
const (
	MaxRows       = 10_000
	MaxAttributes = 50
	MaxName       = 64      // bytes of an attribute's name
	MaxText       = 4096    // bytes of one value
	MaxContent    = 8 << 20 // bytes of all text of a part
	MaxPacked     = 1 << 20 // bytes as it is kept and sent
)

// Content is what one part says: rows of text under the names of attributes.
type Content struct {
	Attributes []string   `msgpack:"a"`
	Rows       [][]string `msgpack:"r"` // each as long as Attributes

	captured time.Time // if a custom type's file states it; not packed
}

// Rows makes the content of a list of the structs that Types names.
func Rows[T any](list []T) Content {
	t := reflect.TypeFor[T]()
	c := Content{Attributes: make([]string, t.NumField()), Rows: make([][]string, len(list))}
	for i := range c.Attributes {
		c.Attributes[i] = t.Field(i).Name
	}
	for i := range list {
		v, row := reflect.ValueOf(&list[i]).Elem(), make([]string, t.NumField())
		for f := range row {
			if at, ok := v.Field(f).Interface().(time.Time); !ok {
				row[f] = text(v.Field(f).String())
			} else if !at.IsZero() {
				row[f] = at.UTC().Format(time.RFC3339)
			}
		}
		c.Rows[i] = row
	}
	return c
}

// writers are used again: each has tables of most of a megabyte, and a host packs a
// dozen parts in a row.
var writers = sync.Pool{New: func() any {
	w, _ := flate.NewWriter(nil, flate.DefaultCompression) // it knows this level
	return w
}}

var readers = sync.Pool{New: func() any { return flate.NewReader(nil) }}

// Pack makes the bytes that are kept, sent and named by their digest. Equal
// contents give equal bytes.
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
		return nil, fleet.Errorf(fleet.TooLarge, "%d bytes, packed; a part has at most %d", packed.Len(), MaxPacked)
	}
	return packed.Bytes(), nil
}

// Unpack reads what Pack made, on another host.
func Unpack(packed []byte) (Content, error) {
	if len(packed) > MaxPacked {
		return Content{}, fleet.Errorf(fleet.TooLarge, "a part of %d bytes, packed", len(packed))
	}
	// Of each value there are up to five bytes of length besides its text.
	const most = 2 * MaxContent
	r := readers.Get().(io.Reader)
	defer readers.Put(r)
	_ = r.(flate.Resetter).Reset(bytes.NewReader(packed), nil) // never fails
	body, err := bounded.Read(r, most)
	if err != nil {
		return Content{}, fleet.Errorf(cmp.Or(fleet.KindOf(err), fleet.Invalid), "part: %w", err)
	}
	var c Content
	if err := wire.Unmarshal(body, &c); err != nil {
		return Content{}, fleet.Errorf(fleet.Invalid, "part: %w", err)
	}
	return c, c.check()
}

func (c Content) check() error {
	bad := func(kind fleet.Kind, format string, args ...any) error {
		return fleet.Errorf(kind, "part: %s", fmt.Sprintf(format, args...))
	}
	if len(c.Rows) > MaxRows {
		return bad(fleet.TooLarge, "%d rows; at most %d", len(c.Rows), MaxRows)
	}
	if len(c.Attributes) > MaxAttributes {
		return bad(fleet.TooLarge, "%d attributes; at most %d", len(c.Attributes), MaxAttributes)
	}
	for _, name := range c.Attributes {
		if name == "" || len(name) > MaxName {
			return bad(fleet.Invalid, "an attribute's name has 1 to %d bytes", MaxName)
		}
	}
	all := 0
	for _, row := range c.Rows {
		if len(row) != len(c.Attributes) {
			return bad(fleet.Invalid, "a row of %d values for %d attributes", len(row), len(c.Attributes))
		}
		for i, text := range row {
			if len(text) > MaxText {
				return bad(fleet.TooLarge, "%s has %d bytes; at most %d", c.Attributes[i], len(text), MaxText)
			}
			all += len(text)
		}
	}
	if all > MaxContent {
		return bad(fleet.TooLarge, "%d bytes of text; at most %d", all, MaxContent)
	}
	return nil
}

// text makes a value of bytes that somebody else wrote: UTF-8, on one line, and
// no longer than a value may be.
func text[T ~string | ~[]byte](b T) string {
	if len(b) > MaxText {
		b = b[:MaxText]
	}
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
	for len(s) > MaxText {
		_, size := utf8.DecodeLastRuneInString(s)
		s = s[:len(s)-size]
	}
	return strings.TrimSpace(s)
}
