// Package inventoryspec defines the inventory types, the encoding of their rows, and the files of
// custom types. Hosts fill them in node/feature/inventory, and clients use them to build queries.
package inventoryspec

import (
	"fmt"
	"reflect"
	"strconv"
	"strings"
	"time"
)

// Kind is the data type of an attribute.
type Kind uint8

// Attribute kinds. For every kind, "" means unknown or absent.
const (
	Text   Kind = iota
	Digits      // a whole number, in decimal digits
	Moment      // an RFC 3339 time in UTC: 2026-12-21T06:55:54Z
)

// String returns "text", "number" or "time".
func (k Kind) String() string { return [...]string{"text", "number", "time"}[k] }

// Attribute is one column of a type.
type Attribute struct {
	Name string
	Kind Kind
	Help string // one line

	// Trailing puts the column after node_id and labels, which keep their positions in a released table.
	Trailing bool `json:"-"`
}

// Type is the schema of one inventory type.
type Type struct {
	Name       string // the SSM name, such as "AWS:Application"; fleet's own start with "Fleet:"
	Table      string // for queries: "application"
	Help       string // one line
	Attributes []Attribute
}

// Number is a decimal integer, or "" if unknown.
type Number string

// N converts n to a Number.
func N[T ~int | ~int32 | ~int64 | ~uint8 | ~uint16 | ~uint32 | ~uint64](n T) Number {
	if n < 0 {
		return Number(strconv.FormatInt(int64(n), 10))
	}
	return Number(strconv.FormatUint(uint64(n), 10))
}

// Yes converts a bool to the Number 1 or 0.
func Yes(is bool) Number {
	if is {
		return "1"
	}
	return "0"
}

// TypeNamed finds a type by its name or table name, ignoring case.
func TypeNamed(name string) (Type, bool) {
	for _, t := range Types {
		if strings.EqualFold(t.Name, name) || strings.EqualFold(t.Table, name) {
			return t, true
		}
	}
	return Type{}, false
}

// typeOf derives a Type from T, a struct of string, Number and time.Time fields with help tags.
func typeOf[T any](name, table, help string) Type {
	t := Type{Name: name, Table: table, Help: help}
	for f := range reflect.TypeFor[T]().Fields() {
		a := Attribute{Name: f.Name, Help: f.Tag.Get("help"), Trailing: f.Tag.Get("trailing") != ""}
		switch f.Type {
		case reflect.TypeFor[string]():
			a.Kind = Text
		case reflect.TypeFor[Number]():
			a.Kind = Digits
		case reflect.TypeFor[time.Time]():
			a.Kind = Moment
		default:
			panic(fmt.Sprintf("inventory: field %s.%s has an unsupported type", name, f.Name))
		}
		t.Attributes = append(t.Attributes, a)
	}
	return t
}
