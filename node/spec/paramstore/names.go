package paramstore

import (
	"regexp"
	"strings"
	"sync"
	"unicode"

	"fleet/node/lib/awsjson"
	"fleet/node/spec/definition"
	"fleet/node/ssm"
)

// ARN returns the ARN of a parameter.
func ARN(name string) string { return ssm.ARN("parameter" + rooted(name)) }

// rooted returns a name with a leading slash, which is how SSM compares names.
func rooted(name string) string { return "/" + strings.TrimPrefix(name, "/") }

// MaxName is the maximum length of a name, ARN or path in a request.
const MaxName = 2048

var wellFormed = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^([\w.-]+|(/[\w.-]+)+)$`) })

// trimName removes the spaces around a name or path and rejects any inside it.
func trimName(asked string) (string, error) {
	name := strings.TrimSpace(asked)
	switch {
	case name == "" || len(asked) > MaxName:
		return "", awsjson.Invalidf("a name or path must have 1 to %d characters", MaxName)
	case strings.ContainsFunc(name, unicode.IsSpace):
		return "", awsjson.Invalidf("%.200q: a name or path cannot contain spaces", name)
	}
	return name, nil
}

func checkName(name string) error {
	if !wellFormed().MatchString(name) {
		return awsjson.Invalidf("%.200q: a name consists of letters, digits and _.-, and a path begins with / and has no empty level", name)
	}
	return nil
}

// reference is a parameter as a request names it.
type reference struct {
	asked    string // without surrounding spaces
	name     string
	selector string // with its colon
	byARN    bool
}

func parseReference(asked string) (r reference, err error) {
	r.asked, err = trimName(asked)
	if err != nil {
		return r, err
	}

	r.name = r.asked
	if _, path, ok := strings.Cut(r.asked, ":parameter/"); ok && strings.HasPrefix(r.asked, "arn:") {
		r.name = "/" + path
		r.byARN = true
	}
	if i := strings.IndexByte(r.name, ':'); i >= 0 {
		r.name, r.selector = r.name[:i], r.name[i:]
	}
	return r, nil
}

// spellings returns the stored names that a name can refer to, in order of preference.
func spellings(name string) []string {
	if other := definition.OtherSpelling(name); other != "" {
		return []string{name, other}
	}
	return []string{name}
}

// Spellings validates the name in a request to change a parameter, and returns the stored
// names that it can refer to, in order of preference. A top-level parameter has two.
func Spellings(asked string) ([]string, error) {
	name, err := trimName(asked)
	if err != nil {
		return nil, err
	}
	return spellings(name), checkName(name)
}

// answerName returns the name that a response uses for a stored parameter.
func (r reference) answerName(v *Version) string {
	if r.byARN {
		return v.Name
	}
	return r.name
}
