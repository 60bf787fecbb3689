package document

// This file reads the declarations in a document's parameters section: the type, default and limits
// of each parameter.

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"fleet/node/fleet"
)

// Type is the type of a parameter.
type Type string

// Types of parameters.
const (
	String     Type = "String"
	StringList Type = "StringList"
	Boolean    Type = "Boolean"
	Integer    Type = "Integer"
	StringMap  Type = "StringMap"
	MapList    Type = "MapList"
)

var types = []Type{String, StringList, Boolean, Integer, StringMap, MapList}

// Interpolation selects how a parameter is passed to a script.
type Interpolation string

// Interpolation types. By default a String is passed as an environment variable; see the
// package comment. AsText is a fleet extension: SSM defines only EnvVar, and defaults to text.
const (
	ByDefault Interpolation = ""
	EnvVar    Interpolation = "ENV_VAR"
	AsText    Interpolation = "text"

	// WithStored behaves like ByDefault, but also lets a caller's value refer to stored parameters.
	WithStored Interpolation = "stored"
)

// Parameter declares one parameter.
type Parameter struct {
	Type          Type
	Description   string
	Default       any // nil when a value must be given
	AllowedValues []string

	// AllowedPattern must match the whole value, or each element of a list. The syntax is RE2;
	// Parse rejects Java-only constructs. (SSM's agent accepts a partial match, so there a missing
	// ^ or $ defeats the check.)
	AllowedPattern string

	MinItems, MaxItems int // size of a list or map; MaxItems -1 means unlimited
	MinChars, MaxChars int // length of a string or of each list element; MaxChars -1 means unlimited

	DisplayType   string // "textfield", "textarea" or ""
	Interpolation Interpolation

	pattern *regexp.Regexp
}

// DefaultText returns the default value as it is passed to a script.
func (p Parameter) DefaultText() string {
	if p.Default == nil {
		return ""
	}
	return asText(p.Default)
}

// maxPattern limits the size of a compiled pattern. RE2 matching is linear in the length of the value.
const maxPattern = 1024

var parameterKeys = []string{
	"type", "description", "default", "allowedValues", "allowedPattern", "minItems", "maxItems", "minChars", "maxChars", "displayType",
	"interpolationType",
}

// parameter reads the declaration v of one parameter, which is at s in the document. r.fail only
// records a problem, so reading continues after it, and the author sees all problems at once.
func (r *reader) parameter(s spot, v any) Parameter {
	m := r.object(s, v)
	if m == nil {
		return Parameter{}
	}
	r.checkKeys(s, m, parameterKeys, nil)

	const unlimited = -1
	p := Parameter{
		Type:           Type(r.text(s, m, "type")),
		Description:    r.text(s, m, "description"),
		AllowedPattern: r.text(s, m, "allowedPattern"),
		DisplayType:    r.text(s, m, "displayType"),
		Interpolation:  Interpolation(r.text(s, m, "interpolationType")),
		MinItems:       r.readCount(s, m, "minItems", 0),
		MaxItems:       r.readCount(s, m, "maxItems", unlimited),
		MinChars:       r.readCount(s, m, "minChars", 0),
		MaxChars:       r.readCount(s, m, "maxChars", unlimited),
	}

	if !slices.Contains(types, p.Type) {
		r.fail(s.key("type"), "%.64q is not one of %v", p.Type, types)
		return p
	}
	if !slices.Contains([]string{"", "textfield", "textarea"}, p.DisplayType) {
		r.warn(s.key("displayType"), "ignored: expected textfield or textarea")
	}
	r.checkInterpolation(s, &p)

	if p.AllowedPattern != "" {
		p.pattern = r.allowedPattern(s.key("allowedPattern"), p.AllowedPattern)
	}
	if v, present := m["allowedValues"]; present {
		p.AllowedValues = r.allowedValues(s.key("allowedValues"), v)
	}

	// The default comes last, because it is checked against the constraints above.
	if v, present := m["default"]; present {
		r.setDefault(s.key("default"), &p, v)
	}
	return p
}

func (r *reader) checkInterpolation(s spot, p *Parameter) {
	switch p.Interpolation {
	case ByDefault, AsText:
	case EnvVar:
		if p.Type != String {
			r.fail(s.key("interpolationType"), "%s requires a parameter of type %s", EnvVar, String)
		}
	case WithStored:
		if p.Type != String && p.Type != StringList {
			r.fail(s.key("interpolationType"), "%s requires a parameter of type %s or %s", WithStored, String, StringList)
		}
	default:
		r.fail(s.key("interpolationType"), "expected %s, %s or %s", EnvVar, AsText, WithStored)
	}
}

// allowedPattern compiles a pattern to match whole values. It returns nil if the pattern is invalid.
func (r *reader) allowedPattern(s spot, text string) *regexp.Regexp {
	if len(text) > maxPattern {
		r.fail(s, "too long: %d bytes, the limit is %d", len(text), maxPattern)
		return nil
	}
	pattern, err := regexp.Compile(`^(?:` + text + `)$`)
	if err != nil {
		r.fail(s, "invalid RE2 pattern (lookahead and backreferences are not supported): %s",
			strings.TrimPrefix(err.Error(), "error parsing regexp: "))
	}
	return pattern
}

func (r *reader) allowedValues(s spot, v any) (values []string) {
	list, ok := v.([]any)
	if !ok {
		r.fail(s, "expected a list, got %s", kindOf(v))
	}
	for i, e := range list {
		text, ok := scalarText(e)
		if !ok {
			r.fail(s.item(i), "expected a string, got %s", kindOf(e))
		}
		values = append(values, text)
	}
	return values
}

func (r *reader) setDefault(s spot, p *Parameter, v any) {
	var err error
	p.Default, err = p.typedDefault(v)
	if err != nil {
		r.fail(s, "%v", err)
		return
	}

	// Two kinds of default are exempt from the limits: "", which many documents use for unset, and
	// a reference such as {{ssm:NAME}}, whose value expandDefault checks later.
	if v == "" || len(storeReferences(v)) > 0 {
		return
	}
	if err := p.checkLimits(p.Default); err != nil {
		r.warn(s, "the default is not an allowed value: %v", err)
	}
}

func (r *reader) readCount(s spot, m map[string]any, key string, absent int) int {
	v, present := m[key]
	if !present {
		return absent
	}

	const maxCount = 1 << 30
	text, _ := scalarText(v) // any other value yields "", which does not parse
	n, err := strconv.ParseInt(text, 10, 32)
	if err != nil || n < 0 || n > maxCount {
		r.fail(s.key(key), "expected a non-negative integer")
	}
	return int(n)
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

// checkLimits checks a typed value against the declared limits. Its errors do not
// show the value: it may be a secret.
func (p *Parameter) checkLimits(v any) error {
	switch v := v.(type) {
	case string:
		return p.checkText(v)
	case int64, bool:
		s, _ := scalarText(v)
		return p.checkText(s)
	case []any:
		if err := p.checkItemCount(len(v)); err != nil {
			return err
		}
		for i, e := range v {
			s, ok := e.(string)
			if !ok {
				continue // MapList elements are maps, so string limits do not apply
			}
			if err := p.checkText(s); err != nil {
				return fmt.Errorf("element %d: %w", i+1, err)
			}
		}
	case map[string]any:
		return p.checkItemCount(len(v))
	}
	return nil
}

func (p *Parameter) checkItemCount(n int) error {
	if !inSpan(n, p.MinItems, p.MaxItems) {
		return fmt.Errorf("got %d items, expected %s", n, formatRange(p.MinItems, p.MaxItems))
	}
	return nil
}

func (p *Parameter) checkText(s string) error {
	if n := utf8.RuneCountInString(s); !inSpan(n, p.MinChars, p.MaxChars) {
		return fmt.Errorf("got %d characters, expected %s", n, formatRange(p.MinChars, p.MaxChars))
	}
	if len(p.AllowedValues) > 0 && !slices.Contains(p.AllowedValues, s) {
		return fmt.Errorf("expected one of %s", shorten(strings.Join(p.AllowedValues, ", "), maxText))
	}
	if p.pattern != nil && !p.pattern.MatchString(s) {
		// A pattern that mentions {{fleet-secret:...}} exists to demand a secret, so say that in words.
		if p.Interpolation == WithStored && strings.Contains(p.AllowedPattern, "fleet-secret") {
			return fmt.Errorf("expected a reference to a secret, such as {{ssm-secure:NAME}}")
		}
		return fmt.Errorf("the value does not match %s", shorten(p.AllowedPattern, maxText))
	}
	return nil
}

// inSpan reports whether n is between low and high. A negative high means no upper limit.
func inSpan(n, low, high int) bool {
	return n >= low && (high < 0 || n <= high)
}

func formatRange(low, high int) string {
	if high < 0 {
		return fmt.Sprintf("%d or more", low)
	}
	return fmt.Sprintf("%d to %d", low, high)
}

func (d *Document) unknownParameter(name string) error {
	return fleet.CodeErrorf(fleet.Invalid, codeParameters, "the document has no parameter %.64q", name).
		WithHint("available parameters: %s", d.parameterNames())
}

// resolveValues validates the caller's parameters and fills in the defaults.
func (d *Document) resolveValues(given map[string][]string, find Find) (map[string]any, error) {
	for _, name := range slices.Sorted(maps.Keys(given)) {
		if _, ok := d.Parameters[name]; !ok && !IsCarried(name) {
			return nil, d.unknownParameter(name)
		}
	}

	values := make(map[string]any, len(d.Parameters))
	for _, name := range slices.Sorted(maps.Keys(d.Parameters)) {
		p := d.Parameters[name]
		v, err := p.value(name, given, find)
		if err != nil {
			return nil, err
		}
		values[name] = v
	}
	return values, nil
}

// value returns the validated value that given has for the parameter, or else its default.
func (p *Parameter) value(name string, given map[string][]string, find Find) (any, error) {
	texts, ok := given[name]
	if !ok {
		if p.Default == nil {
			return nil, fleet.CodeErrorf(fleet.Invalid, codeParameters, "parameter %s is required", name)
		}
		return p.expandDefault(name, find)
	}

	// The key fromStep marks values that a step passes to a nested document. The outer document has
	// expanded their references, so anything that still looks like one is literal text.
	_, alreadyExpanded := given[fromStep]
	if p.Interpolation == WithStored && !alreadyExpanded {
		expanded, err := expandStored(texts, find)
		if err != nil {
			return nil, fmt.Errorf("parameter %s: %w", name, err)
		}
		texts = expanded
	}

	v, err := p.parseAllowed(texts)
	if err != nil {
		return nil, fleet.CodeErrorf(fleet.Invalid, codeParameters, "parameter %s: %v", name, err)
	}
	return v, nil
}

// parseAllowed converts a caller's strings to the parameter's type, and checks the declared limits.
func (p *Parameter) parseAllowed(texts []string) (any, error) {
	v, err := p.parseValues(texts)
	if err != nil {
		return nil, err
	}
	return v, p.checkLimits(v)
}

// expandDefault returns the default with its stored parameter references expanded. The result must
// satisfy the same constraints as a caller's value.
func (p *Parameter) expandDefault(name string, find Find) (any, error) {
	if len(storeReferences(p.Default)) == 0 {
		return p.Default, nil
	}

	r := resolver{values: map[string]any{}, find: find}
	if err := loadStored(p.Default, r.values, find); err != nil {
		return nil, fmt.Errorf("parameter %s: %w", name, err)
	}
	v := r.replace(p.Default)
	if r.findErr != nil {
		return nil, fmt.Errorf("parameter %s: %w", name, r.findErr)
	}

	// typedDefault left a StringMap that is a reference as a string. It is now JSON, and can be parsed.
	var err error
	if text, ok := v.(string); ok && p.Type == StringMap {
		v, err = p.parseAllowed([]string{text})
	} else {
		err = p.checkLimits(v)
	}
	if err != nil {
		references := strings.Join(storeReferences(p.Default), ", ")
		return nil, fleet.CodeErrorf(fleet.Invalid, codeParameters, "parameter %s: %s: %v", name, references, err)
	}
	return v, nil
}

func (d *Document) parameterNames() string {
	if len(d.Parameters) == 0 {
		return "none"
	}
	return strings.Join(slices.Sorted(maps.Keys(d.Parameters)), ", ")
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
