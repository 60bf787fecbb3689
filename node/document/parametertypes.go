package document

// This file converts values to the declared type of a parameter, and back to text. A default comes
// from decoded JSON or YAML. A caller always passes a list of strings, such as ["5"] for an Integer,
// or one JSON object for each element of a MapList.

import (
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"unicode/utf8"
)

// convertValue converts a document value to the parameter's type.
func (p *Parameter) convertValue(v any) (any, error) {
	switch p.Type {
	case String:
		if s, ok := scalarText(v); ok {
			return s, nil
		}
	case Boolean:
		switch text, _ := scalarText(v); strings.ToLower(text) {
		case "true":
			return true, nil
		case "false":
			return false, nil
		}
	case Integer:
		switch v := v.(type) {
		case int64:
			return v, nil
		case string:
			if n, err := strconv.ParseInt(v, 10, 64); err == nil {
				return n, nil
			}
		}
	case StringList:
		if list, ok := v.([]any); ok {
			return p.stringItems(list)
		}
	case StringMap:
		if m, ok := v.(map[string]any); ok {
			return m, nil
		}
	case MapList:
		if list, ok := v.([]any); ok {
			return p.mapItems(list)
		}
	}

	if p.Type == Integer {
		return nil, fmt.Errorf("expected an Integer, got %s", kindOf(v))
	}
	return nil, fmt.Errorf("expected a %s, got %s", p.Type, kindOf(v))
}

// stringItems returns a copy of list in which each item is a string.
func (p *Parameter) stringItems(list []any) (any, error) {
	texts := make([]any, 0, len(list))
	for _, item := range list {
		text, ok := scalarText(item)
		if !ok {
			return nil, fmt.Errorf("%s items must be strings, got %s", p.Type, kindOf(item))
		}
		texts = append(texts, text)
	}
	return texts, nil
}

// mapItems returns list if all its items are maps.
func (p *Parameter) mapItems(list []any) (any, error) {
	for _, item := range list {
		if _, ok := item.(map[string]any); !ok {
			return nil, fmt.Errorf("%s items must be maps, got %s", p.Type, kindOf(item))
		}
	}
	return list, nil
}

// typedDefault converts a default to the parameter's type. Like SSM, it also accepts lists and
// maps written as strings.
func (p *Parameter) typedDefault(v any) (any, error) {
	text, ok := v.(string)
	isCollection := p.Type == StringList || p.Type == StringMap || p.Type == MapList
	if !ok || !isCollection {
		return p.convertValue(v)
	}

	blank := strings.TrimSpace(text) == ""
	stored := isStoredReference(text)
	switch {
	case blank && p.Type == StringMap:
		return map[string]any{}, nil
	case blank:
		return []any{}, nil
	case stored && p.Type == StringList:
		return []any{text}, nil
	case stored && p.Type == StringMap:
		return text, nil // Parameter.expandDefault parses the value
	}

	tree, _, err := parseJSON([]byte(text))
	if err != nil {
		return nil, fmt.Errorf("a %s given as a string must be valid JSON: %w", p.Type, err)
	}
	return p.convertValue(tree)
}

// parseValues converts a caller's strings to a value of the parameter's type.
func (p *Parameter) parseValues(values []string) (any, error) {
	for _, s := range values {
		if !utf8.ValidString(s) || strings.IndexByte(s, 0) >= 0 {
			return nil, fmt.Errorf("values must be UTF-8 text without NUL bytes")
		}
	}

	if p.Type == StringList {
		list := make([]any, len(values))
		for i, s := range values {
			list[i] = s
		}
		return list, nil
	}
	if p.Type == MapList {
		list := make([]any, 0, len(values))
		for _, s := range values {
			v, _, err := parseJSON([]byte(s))
			if err != nil {
				return nil, err
			}
			list = append(list, v)
		}
		return p.convertValue(list)
	}

	if len(values) != 1 {
		return nil, fmt.Errorf("expected one value, got %d", len(values))
	}
	if p.Type == StringMap {
		v, _, err := parseJSON([]byte(values[0]))
		if err != nil {
			return nil, err
		}
		return p.convertValue(v)
	}

	v, err := p.convertValue(values[0])
	switch {
	case err != nil && p.Type == Boolean:
		err = errors.New("expected a Boolean: true or false")
	case err != nil && p.Type == Integer:
		err = errors.New("expected an Integer: a whole number such as 5")
	}
	return v, err
}

// scalarText formats a string, integer or boolean as a string.
func scalarText(v any) (string, bool) {
	switch v := v.(type) {
	case string:
		return v, true
	case int64:
		return strconv.FormatInt(v, 10), true
	case bool:
		return strconv.FormatBool(v), true
	}
	return "", false
}

// asText formats a value for insertion into a string: a string unchanged, anything else as JSON.
func asText(v any) string {
	switch v := v.(type) {
	case string:
		return v
	case spelledNumber:
		return v.text
	}
	return asJSON(v)
}

func asJSON(v any) string {
	var b strings.Builder
	enc := json.NewEncoder(&b)
	enc.SetEscapeHTML(false)
	if err := enc.Encode(v); err != nil {
		return "" // unreachable: a parsed tree always encodes
	}
	return strings.TrimSuffix(b.String(), "\n")
}
