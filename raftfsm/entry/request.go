package entry

import (
	"regexp"
	"unicode/utf8"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
)

// validation is SSM's error code for a request that violates a limit or pattern.
const validation = "ValidationException"

// invalidf returns a request validation error.
func invalidf(code, format string, args ...any) error {
	return fleet.CodeErrorf(fleet.Invalid, code, format, args...)
}

// parse reads the JSON of a request into a T and checks it. The check method also fills in defaults.
func parse[T any, P interface {
	*T
	check() error
}](b []byte) (P, error) {
	if len(b) > MaxRequest {
		return nil, fleet.CodeErrorf(fleet.TooLarge, validation, "a request of %d bytes exceeds the limit of %d", len(b), MaxRequest)
	}

	req := P(new(T))
	if err := wire.StrictJSON(b, req); err != nil {
		return nil, invalidf(validation, "cannot parse the request: %v", err)
	}
	if err := req.check(); err != nil {
		return nil, err
	}
	return req, nil
}

// Tag is one label in a request.
type Tag struct {
	Key   string `json:"Key"`
	Value string `json:"Value"`
}

// MaxLabels is how many labels one node or activation may have (SSM's limit
// for tags of one resource).
const MaxLabels = 50

// CheckTagCount checks the number of labels that one request sets.
func CheckTagCount(n int) error {
	if n > MaxLabels {
		return invalidf("TooManyTagsError", "%d tags exceed the limit of %d", n, MaxLabels)
	}
	return nil
}

// CheckTagKeyCount checks the number of labels that one request removes.
func CheckTagKeyCount(n int) error {
	if n == 0 || n > MaxLabels {
		return invalidf(validation, "TagKeys must have 1 to %d keys", MaxLabels)
	}
	return nil
}

// checkTags checks that tags are valid as labels.
func checkTags(tags []Tag) error {
	if err := CheckTagCount(len(tags)); err != nil {
		return err
	}

	seen := make(map[string]bool, len(tags))
	for _, t := range tags {
		if err := fleet.CheckLabel(t.Key, t.Value); err != nil {
			return invalidf(validation, "%v", err)
		}
		if seen[t.Key] {
			return invalidf(validation, "the tag key %q occurs twice", t.Key)
		}
		seen[t.Key] = true
	}
	return nil
}

// Labels converts tags to labels. It returns nil if there are none.
func Labels(tags []Tag) map[string]string {
	if len(tags) == 0 {
		return nil
	}
	labels := make(map[string]string, len(tags))
	for _, t := range tags {
		labels[t.Key] = t.Value
	}
	return labels
}

// checkText accepts one line of text of at most max characters: valid UTF-8
// without C0 and C1 controls.
func checkText(field, s string, max int) error {
	if !utf8.ValidString(s) {
		return invalidf(validation, "%s is not valid UTF-8", field)
	}
	if n := utf8.RuneCountInString(s); n > max {
		return invalidf(validation, "%s of %d characters exceeds the limit of %d", field, n, max)
	}
	for _, r := range s {
		if isControl(r) {
			return invalidf(validation, "%s contains the control character %U", field, r)
		}
	}
	return nil
}

// isControl reports whether r is a C0 control, DEL or a C1 control.
func isControl(r rune) bool { return r < 0x20 || (0x7f <= r && r < 0xa0) }

// checkPattern accepts text that matches a pattern.
func checkPattern(field, s string, pattern *regexp.Regexp, form string) error {
	if !pattern.MatchString(s) {
		return invalidf(validation, "invalid %s %.140q: expected %s", field, s, form)
	}
	return nil
}
