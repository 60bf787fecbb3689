package eventpattern

// In an EventBridge pattern, each field ends in a leaf: a list of alternatives, one of which the
// event's value must match. An alternative is a literal value, or an object with one operator:
//
//	"status": ["Failed", {"prefix": "Timed"}, {"exists": false}]
//
// This file compiles a leaf, decoded from JSON, into test functions.

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"unicode"
)

// A test accepts or rejects one string, number, boolean or null.
type test func(v any) bool

func anyOf(tests []test, v any) bool {
	return slices.ContainsFunc(tests, func(t test) bool { return t(v) })
}

// parseLeaf compiles the alternatives of one field. place is its path in the pattern, for errors.
func parseLeaf(place string, alternatives []any) (*leaf, error) {
	if len(alternatives) == 0 {
		return nil, errorAt(place, "the list is empty, so nothing would match")
	}

	l := new(leaf)
	for i, alternative := range alternatives {
		here := fmt.Sprintf("%s[%d]", place, i)
		name, argument, isOperator := operatorOf(alternative)
		switch {
		case isScalar(alternative):
			l.tests = append(l.tests, equals(alternative))
			l.values = append(l.values, alternative)
		case !isOperator:
			return nil, errorAt(here, "expected a value, or an object with exactly one operator")
		case name == "exists" && argument == false:
			l.absent = true // a missing field has no value to pass to a test
		default:
			t, err := parseOperator(name, argument)
			if err != nil {
				return nil, errorAt(here, "%.40q: %v", name, err)
			}
			l.tests = append(l.tests, t)
		}
	}
	return l, nil
}

// operatorOf returns the key and value of v if it is an object with exactly one key.
func operatorOf(v any) (name string, argument any, ok bool) {
	object, _ := v.(map[string]any)
	for name, argument := range object {
		return name, argument, len(object) == 1
	}
	return "", nil, false
}

func isScalar(v any) bool {
	switch v.(type) {
	case map[string]any, []any:
		return false
	}
	return true
}

func equals(want any) test { return func(v any) bool { return v == want } }

func parseOperator(name string, argument any) (test, error) {
	switch name {
	case "exists":
		if argument != true { // parseLeaf has handled false
			return nil, errors.New("expected true or false, without quotes")
		}
		return func(any) bool { return true }, nil
	case "numeric":
		return parseNumeric(argument)
	case "anything-but":
		return parseAnythingBut(argument)
	case "prefix", "suffix":
		// These can nest one operator: {"prefix": {"equals-ignore-case": "web"}}.
		if inner, text, ok := operatorOf(argument); ok && inner == "equals-ignore-case" {
			return parseText(name, text, foldCase)
		}
		return parseText(name, argument, keepCase)
	case "equals-ignore-case", "wildcard", "cidr":
		return parseText(name, argument, keepCase)
	}
	return nil, errors.New("unknown operator: expected prefix, suffix, equals-ignore-case, wildcard, anything-but, numeric, cidr or exists")
}

func keepCase(s string) string { return s }

// foldCase converts to upper case first, because a letter can have two lower-case forms, such as σ and ς.
func foldCase(s string) string {
	return strings.Map(func(r rune) rune { return unicode.ToLower(unicode.ToUpper(r)) }, s)
}

// parseText compiles an operator that only strings satisfy. It applies normalize to both sides.
func parseText(name string, argument any, normalize func(string) string) (test, error) {
	want, ok := argument.(string)
	if !ok {
		return nil, errors.New("expected a string")
	}
	want = normalize(want)

	var matches func(string) bool
	switch name {
	case "prefix":
		matches = func(s string) bool { return strings.HasPrefix(s, want) }
	case "suffix":
		matches = func(s string) bool { return strings.HasSuffix(s, want) }
	case "equals-ignore-case":
		want = foldCase(want)
		matches = func(s string) bool { return foldCase(s) == want }
	case "wildcard":
		parts, err := splitWildcard(want)
		if err != nil {
			return nil, err
		}
		matches = func(s string) bool { return matchWildcard(parts, s) }
	case "cidr":
		network, err := netip.ParsePrefix(want)
		if err != nil {
			return nil, errors.New("expected a network such as 10.0.0.0/24")
		}
		matches = func(s string) bool {
			address, err := netip.ParseAddr(s)
			return err == nil && network.Contains(address)
		}
	}

	return func(v any) bool {
		s, ok := v.(string)
		return ok && matches(normalize(s))
	}, nil
}

// splitWildcard returns the literal texts around the asterisks.
func splitWildcard(pattern string) (parts []string, _ error) {
	var part []byte
	for i := 0; i < len(pattern); i++ {
		switch rest := pattern[i:]; {
		case strings.HasPrefix(rest, "**"):
			return nil, errors.New("consecutive asterisks are not allowed")
		case rest[0] == '*':
			parts = append(parts, string(part))
			part = nil
		case strings.HasPrefix(rest, `\*`), strings.HasPrefix(rest, `\\`):
			part = append(part, rest[1])
			i++
		case rest[0] == '\\':
			return nil, errors.New("a backslash can escape only an asterisk or a backslash")
		default:
			part = append(part, rest[0])
		}
	}
	return append(parts, string(part)), nil
}

// matchWildcard reports whether s matches a pattern that was split at its asterisks. It
// matches each inner part at its first occurrence, so it never needs to backtrack.
func matchWildcard(parts []string, s string) bool {
	if len(parts) == 1 {
		return s == parts[0]
	}

	last := len(parts) - 1
	rest, ok := strings.CutPrefix(s, parts[0])
	if !ok {
		return false
	}
	for _, inner := range parts[1:last] {
		_, rest, ok = strings.Cut(rest, inner)
		if !ok {
			return false
		}
	}
	return strings.HasSuffix(rest, parts[last])
}

// parseAnythingBut compiles a negation. Its argument is one value or a list, optionally inside a
// text operator: "a", ["a", "b"], {"prefix": "a"} or {"prefix": ["a", "b"]}.
func parseAnythingBut(argument any) (test, error) {
	name, inner, nested := operatorOf(argument)
	if nested {
		argument = inner
		if !slices.Contains([]string{"prefix", "suffix", "equals-ignore-case", "wildcard"}, name) {
			return nil, fmt.Errorf("cannot negate %.40q: expected prefix, suffix, equals-ignore-case or wildcard", name)
		}
	}

	list, isList := argument.([]any)
	if !isList {
		list = []any{argument}
	}
	if len(list) == 0 {
		return nil, errors.New("the list is empty")
	}

	var excluded []test
	for _, item := range list {
		switch {
		case nested:
			t, err := parseText(name, item, keepCase)
			if err != nil {
				return nil, fmt.Errorf("%s: %w", name, err)
			}
			excluded = append(excluded, t)
		case isScalar(item):
			excluded = append(excluded, equals(item))
		default:
			return nil, errors.New("expected a value, a list of values, or an object with exactly one operator")
		}
	}
	return func(v any) bool { return !anyOf(excluded, v) }, nil
}

var comparisons = map[string]func(a, b float64) bool{
	"=":  func(a, b float64) bool { return a == b },
	"<":  func(a, b float64) bool { return a < b },
	"<=": func(a, b float64) bool { return a <= b },
	">":  func(a, b float64) bool { return a > b },
	">=": func(a, b float64) bool { return a >= b },
}

func parseNumeric(argument any) (test, error) {
	list, _ := argument.([]any)
	if len(list) != 2 && len(list) != 4 {
		return nil, errors.New(`expected a comparison such as [">", 0], or a range such as [">", 0, "<=", 5]`)
	}

	var (
		signs  []string
		limits []float64
	)
	for pair := range slices.Chunk(list, 2) {
		sign, _ := pair[0].(string)
		limit, isNumber := pair[1].(float64)
		if comparisons[sign] == nil || !isNumber {
			return nil, errors.New("expected =, <, <=, > or >=, followed by a number without quotes")
		}
		signs = append(signs, sign)
		limits = append(limits, limit)
	}
	if len(signs) == 2 {
		lowerThenUpper := signs[0][0] == '>' && signs[1][0] == '<'
		if !lowerThenUpper || limits[0] >= limits[1] {
			return nil, errors.New("a range has a lower limit with > or >=, and then a greater upper limit with < or <=")
		}
	}

	return func(v any) bool {
		n, isNumber := v.(float64)
		if !isNumber {
			return false
		}
		for i, sign := range signs {
			if !comparisons[sign](n, limits[i]) {
				return false
			}
		}
		return true
	}, nil
}
