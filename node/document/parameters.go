package document

// This file reads the declarations in a document's parameters section: the type, default and limits
// of each parameter.

import (
	"regexp"
	"slices"
	"strconv"
	"strings"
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
	text, _ := scalarText(v) // a value that is not a scalar yields "", which does not parse
	n, err := strconv.ParseInt(text, 10, 32)
	if err != nil || n < 0 || n > maxCount {
		r.fail(s.key(key), "expected a non-negative integer")
	}
	return int(n)
}
