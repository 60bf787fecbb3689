package definition

import (
	"bytes"
	"regexp"
	"slices"
	"strings"
	"sync"
	"unicode/utf8"

	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
	"fleet/node/spec/association"
)

// RuleType is the definition type of compliance rules.
const RuleType = "ComplianceRule"

// Severities lists SSM's compliance severities, highest first.
var Severities = association.Severities

// ComplianceRule is a query that returns the non-compliant hosts. It is stored as the original
// SQL file:
//
//	-- title: OpenSSL has the fixed version
//	-- severity: high
//	SELECT node FROM application WHERE name = 'openssl' AND version < '3.0.17'
type ComplianceRule struct {
	Title    string
	Severity string // one of Severities
	Query    string // with its comments
}

var (
	ruleName = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[a-zA-Z0-9][a-zA-Z0-9_.-]{0,127}$`) })
	ruleHead = lazyregexp.New(`(?i)^--\s*(title|severity)\s*:\s*(.*?)\s*$`)
)

// ParseRule reads the content of a rule.
func ParseRule(content []byte) (ComplianceRule, error) {
	r := ComplianceRule{Severity: "UNSPECIFIED", Query: string(content)}
	if !utf8.Valid(content) || bytes.ContainsRune(content, 0) {
		return r, fleet.Errorf(fleet.Invalid, "a rule must be UTF-8 text")
	}

	hasQuery := false
	for line := range strings.Lines(r.Query) {
		line = strings.TrimSpace(line)
		m := ruleHead.FindStringSubmatch(line)
		switch {
		case m == nil:
			if line != "" && !strings.HasPrefix(line, "--") {
				hasQuery = true
			}
		case strings.EqualFold(m[1], "title"):
			r.Title = m[2]
		default:
			r.Severity = strings.ToUpper(m[2])
			if !slices.Contains(Severities, r.Severity) {
				valid := strings.ToLower(strings.Join(Severities, ", "))
				return r, fleet.Errorf(fleet.Invalid, "invalid severity %.40q: expected one of %s", m[2], valid)
			}
		}
	}

	if !hasQuery {
		return r, fleet.Errorf(fleet.Invalid, "the rule has no query").
			WithHint("write a query that returns the non-compliant hosts: SELECT node FROM ...")
	}
	return r, nil
}

func checkRule(name string, content []byte, _ map[string]string) error {
	if !ruleName().MatchString(name) {
		return fleet.Errorf(fleet.Invalid, "invalid rule name %.140q: expected letters, digits and _.-", name)
	}
	_, err := ParseRule(content)
	return err
}
