package definition

import (
	"bytes"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
)

// Parameter attributes. The definition's content is the value. Empty attributes and the
// default type String are omitted.
const (
	Parameter = "Parameter" // the definition type

	ParameterType        = "Type"
	ParameterKey         = "Key" // number of the secret key that a SecureString is encrypted to
	ParameterDescription = "Description"
	ParameterPattern     = "AllowedPattern"
)

// Parameter types. A StringList is comma-separated, and a SecureString is encrypted (node/secrets).
const (
	TypeString       = "String"
	TypeStringList   = "StringList"
	TypeSecureString = "SecureString"
)

// ageHeader is the prefix of an encrypted value. The client validates the plaintext, including
// its pattern, as a String before encrypting it.
const ageHeader = "age-encryption.org/v1\n"

var secretKeyNumber = lazyregexp.New(`^[1-9][0-9]{0,8}$`)

const maxLevels = 15 // path depth of a parameter name, as in SSM

// OtherSpelling returns "/name" for the flat name "name" and the reverse, or "" for
// a name in a hierarchy. SSM treats the two as one parameter. fleet stores them
// separately, so reads fall back to the other spelling; writes and grants never do.
func OtherSpelling(name string) string {
	flat, rooted := strings.CutPrefix(name, "/")
	switch {
	case flat == "" || strings.Contains(flat, "/"):
		return ""
	case rooted:
		return flat
	}
	return "/" + flat
}

// checkParameter enforces SSM's rules for names and values. Its errors never include the
// value, because they are logged.
func checkParameter(name string, value []byte, attributes map[string]string) error {
	wrong := func(format string, args ...any) *fleet.Error {
		return fleet.CodeErrorf(fleet.Invalid, "ValidationException", "parameter %.140s: "+format, append([]any{name}, args...)...)
	}

	first, _, _ := strings.Cut(strings.ToLower(strings.TrimPrefix(name, "/")), "/")
	switch {
	case strings.HasPrefix(first, "aws") || strings.HasPrefix(first, "ssm"):
		return wrong("names that begin with aws or ssm are reserved")
	case strings.Count(strings.TrimPrefix(name, "/"), "/") >= maxLevels:
		return wrong("a name can have at most %d levels", maxLevels)
	case strings.Contains(name, "/") && name[0] != '/':
		return wrong("a path must begin with /").WithHint("/%s", name)
	}

	typ := attributes[ParameterType]
	encrypted := bytes.HasPrefix(value, []byte(ageHeader)) && secretKeyNumber.MatchString(attributes[ParameterKey])
	switch {
	case typ == TypeSecureString && !encrypted:
		return wrong("the type is %s, but the value is not encrypted", typ).WithHint("encrypt it with: fleet param put %s --secret", name)
	case typ == TypeSecureString:
		return nil
	case typ != "" && typ != TypeString && typ != TypeStringList:
		return wrong("invalid type %.40q: expected %s, %s or %s", typ, TypeString, TypeStringList, TypeSecureString)
	case len(value) == 0:
		return wrong("the value is empty")
	case !utf8.Valid(value) || slices.Contains(value, 0):
		return wrong("the value must be UTF-8 text without NUL bytes").WithHint("encode binary data first, for example with base64")
	}

	pattern := attributes[ParameterPattern]
	allowed, err := regexp.Compile(pattern)
	if err != nil {
		return wrong("%s: %v", ParameterPattern, err)
	}
	if !allowed.Match(value) {
		return wrong("the value does not match %s", pattern)
	}
	return nil
}
