package inventory

import (
	"fmt"
	"reflect"
	"strconv"
	"strings"
	"time"
)

// Kind is what the text of an attribute means.
type Kind uint8

// Kinds. An empty text is "not known" or "has none", whatever the kind.
const (
	Text   Kind = iota
	Digits      // a whole number, in decimal digits
	Moment      // as time.RFC3339 has it, in UTC: 2026-12-21T06:55:54Z
)

func (k Kind) String() string { return [...]string{"text", "number", "time"}[k] }

// Attribute is one column of a type.
type Attribute struct {
	Name string
	Kind Kind
	Help string // one line
}

// Type is a kind of fact that a host tells.
type Type struct {
	Name       string // as AWS Systems Manager has it, "AWS:Application"; ours begin with "Fleet:"
	Table      string // for queries: "application"
	Help       string // one line
	Attributes []Attribute
}

// Number is a number that may be unknown: "".
type Number string

// N is the Number of n.
func N[T ~int | ~int32 | ~int64 | ~uint8 | ~uint16 | ~uint32 | ~uint64](n T) Number {
	if n < 0 {
		return Number(strconv.FormatInt(int64(n), 10))
	}
	return Number(strconv.FormatUint(uint64(n), 10))
}

// Yes is the Number of a fact that is true or not: 1 or 0.
func Yes(is bool) Number {
	if is {
		return "1"
	}
	return "0"
}

// TypeNamed finds a type by its name or by that of its table, in any case.
func TypeNamed(name string) (Type, bool) {
	for _, t := range Types {
		if strings.EqualFold(t.Name, name) || strings.EqualFold(t.Table, name) {
			return t, true
		}
	}
	return Type{}, false
}

// typeOf makes the row of Types that T describes: a struct of string, Number
// and time.Time, each with its help as a tag.
func typeOf[T any](name, table, help string) Type {
	t := Type{Name: name, Table: table, Help: help}
	for f := range reflect.TypeFor[T]().Fields() {
		a := Attribute{Name: f.Name, Help: f.Tag.Get("help")}
		switch f.Type {
		case reflect.TypeFor[string]():
			a.Kind = Text
		case reflect.TypeFor[Number]():
			a.Kind = Digits
		case reflect.TypeFor[time.Time]():
			a.Kind = Moment
		default:
			panic(fmt.Sprintf("inventory: %s.%s is of no kind", name, f.Name))
		}
		t.Attributes = append(t.Attributes, a)
	}
	return t
}
