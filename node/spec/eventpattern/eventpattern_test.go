package eventpattern

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const sample = `{
	"source": "aws.ssm", "resources": ["host/web1", "host/db1"],
	"detail": {
		"status": "TimedOut", "failure": true, "count": 12, "text": "12", "empty": "", "null": null, "none": [],
		"v4": "10.1.2.3", "v6": "2001:db8::7", "file": "a*b\\c.TAR", "city": "Zürich",
		"labels": {"app.example/tier": "gold", "app": "shop", "env": "prod"},
		"steps": [[{"name": "stop", "code": 0}], [{"name": "start", "code": 3, "note": "x"}]]
	}
}`

var cases = []struct {
	detail string
	want   bool
}{
	{`"status": ["Failed", "TimedOut"]`, true},
	{`"status": ["timedout"]`, false},
	{`"status": ["TimedOut"], "failure": [false]`, false},
	{`"failure": [true]`, true},
	{`"failure": ["true"]`, false},
	{`"count": [1.2e1]`, true},
	{`"count": ["12"]`, false},
	{`"text": [12]`, false},
	{`"empty": [""]`, true},
	{`"empty": [null]`, false},
	{`"null": [null]`, true},
	{`"missing": [null]`, false},

	{`"status": [{"prefix": "Timed"}]`, true},
	{`"status": [{"prefix": "timed"}]`, false},
	{`"status": [{"prefix": {"equals-ignore-case": "tIMED"}}]`, true},
	{`"count": [{"prefix": "1"}]`, false},
	{`"file": [{"suffix": ".TAR"}]`, true},
	{`"file": [{"suffix": ".tar"}]`, false},
	{`"file": [{"suffix": {"equals-ignore-case": ".tar"}}]`, true},
	{`"city": [{"equals-ignore-case": "ZÜRICH"}]`, true},
	{`"city": [{"equals-ignore-case": "ZÜR"}]`, false},

	{`"status": [{"anything-but": "Success"}]`, true},
	{`"status": [{"anything-but": ["Success", "TimedOut"]}]`, false},
	{`"count": [{"anything-but": 12}]`, false},
	{`"count": [{"anything-but": [1, 2]}]`, true},
	{`"null": [{"anything-but": "x"}]`, true},
	{`"missing": [{"anything-but": "x"}]`, false},
	{`"status": [{"anything-but": {"prefix": "Timed"}}]`, false},
	{`"status": [{"anything-but": {"prefix": ["A", "B"]}}]`, true},
	{`"status": [{"anything-but": {"suffix": ["In", "Out"]}}]`, false},
	{`"status": [{"anything-but": {"equals-ignore-case": ["timedout"]}}]`, false},
	{`"status": [{"anything-but": {"wildcard": "*med*"}}]`, false},
	{`"status": [{"anything-but": {"wildcard": "*x*"}}]`, true},

	{`"count": [{"numeric": ["=", 12]}]`, true},
	{`"count": [{"numeric": [">", 12]}]`, false},
	{`"count": [{"numeric": [">=", 12, "<", 13]}]`, true},
	{`"count": [{"numeric": [">", -1, "<", 12]}]`, false},
	{`"count": [{"numeric": ["<=", 12]}]`, true},
	{`"text": [{"numeric": [">", 0]}]`, false},

	{`"null": [{"exists": true}]`, true},
	{`"status": [{"exists": false}]`, false},
	{`"status": [{"exists": false}, "TimedOut"]`, true},
	{`"missing": {"deeper": [{"exists": false}]}`, true},
	{`"labels": [{"exists": true}]`, false},
	{`"labels": [{"exists": false}]`, true},
	{`"none": [{"exists": false}]`, true},

	{`"v4": [{"cidr": "10.1.2.0/30"}]`, true},
	{`"v4": [{"cidr": "10.1.2.0/31"}]`, false},
	{`"v6": [{"cidr": "2001:db8::/64"}]`, true},
	{`"v6": [{"cidr": "0.0.0.0/0"}]`, false},
	{`"status": [{"cidr": "0.0.0.0/0"}]`, false},

	{`"status": [{"wildcard": "T*d*t"}]`, true},
	{`"status": [{"wildcard": "TimedO*Out"}]`, false},
	{`"status": [{"wildcard": "Timed"}]`, false},
	{`"empty": [{"wildcard": "*"}]`, true},
	{`"file": [{"wildcard": "a\\*b\\\\*"}]`, true},
	{`"status": [{"wildcard": "T\\*"}]`, false},

	{`"$or": [{"count": [1]}, {"labels": {"env": ["prod"]}}]`, true},
	{`"$or": [{"count": [1]}, {"count": [2]}]`, false},
	{`"failure": [false], "$or": [{"count": [12]}, {"count": [2]}]`, false},
	{`"$or": [{"count": [1]}, {"failure": [true], "$or": [{"text": ["1"]}, {"text": ["12"]}]}]`, true},

	{`"steps": {"name": ["start"], "code": [3]}`, true},
	{`"steps": {"name": ["stop"], "code": [3]}`, false},
	{`"steps.name": ["stop"], "steps.code": [3]`, false},
	{`"steps": {"name": ["stop"], "note": [{"exists": false}]}`, true},
	{`"steps": {"name": ["start"], "note": [{"exists": false}]}`, false},

	{`"labels.env": ["prod"]`, true},
	{`"labels": {"app.example/tier": ["gold"], "app": ["shop"]}`, true},
	{`"labels": {"app": {"example/tier": ["gold"]}}`, true},
	{`"labels.app.example/tier": [{"exists": false}]`, false},
}

func matches(t *testing.T, pattern, event string) bool {
	t.Helper()
	p, err := Parse([]byte(pattern))
	var decoded map[string]any
	if err != nil || json.Unmarshal([]byte(event), &decoded) != nil {
		t.Fatalf("%s, %s: %v", pattern, event, err)
	}
	return p.Matches(decoded)
}

func TestMatches(t *testing.T) {
	for _, c := range cases {
		if got := matches(t, `{"source": ["aws.ssm"], "detail": {`+c.detail+`}}`, sample); got != c.want {
			t.Errorf("%s: got %v", c.detail, got)
		}
	}
	for pattern, want := range map[string]bool{
		`{"resources": ["host/db1", "x"]}`:              true,
		`{"resources": ["host/db2"]}`:                   false,
		`{"resources": [{"anything-but": "host/db1"}]}`: true, // the other element matches
	} {
		if got := matches(t, pattern, sample); got != want {
			t.Errorf("%s: got %v", pattern, got)
		}
	}
}

func TestErrorsNameThePlace(t *testing.T) {
	for pattern, want := range map[string]string{
		``:                                 "invalid JSON",
		`{"a": [1]} x`:                     "invalid JSON",
		`{"a": [1], "a": [2]}`:             `"a" occurs twice`,
		`{"a.b": [1], "a": {"b": [2]}}`:    `at "a.b": the field occurs twice`,
		`[]`:                               "expected an object",
		`{}`:                               "expected an object",
		`{"a": {}}`:                        `at "a": expected an object`,
		`{"a": {"b": "x"}}`:                `at "a.b": expected a list`,
		`{"a": []}`:                        `at "a": the list is empty`,
		`{"a": [1, [2]]}`:                  `at "a[1]": expected a value`,
		`{"a": [{"prefx": "x"}]}`:          `at "a[0]": "prefx": unknown operator`,
		`{"a": [{"prefix": 1}]}`:           `"prefix": expected a string`,
		`{"a": [{"exists": "true"}]}`:      "without quotes",
		`{"a": [{"exists": [false]}]}`:     "true or false",
		`{"a": [{"cidr": "10.0.0.1"}]}`:    "expected a network",
		`{"a": [{"wildcard": "a**"}]}`:     "consecutive",
		`{"a": [{"wildcard": "a\\"}]}`:     "backslash",
		`{"a": [{"numeric": [">"]}]}`:      "expected a comparison",
		`{"a": [{"numeric": [">", "1"]}]}`: "without quotes",
		`{"a": [{"anything-but": []}]}`:    "empty",
		`{"$or": [{"a": [1]}]}`:            `at "$or": expected a list of at least two`,

		`{"a": [{"prefix": "x", "suffix": "y"}]}`:         "exactly one operator",
		`{"a": [{"numeric": [">", 5, "<", 1]}]}`:          "a range has",
		`{"a": [{"anything-but": {"exists": true}}]}`:     `cannot negate "exists"`,
		`{"a": [{"anything-but": [{"prefix": "x"}]}]}`:    "expected a value",
		`{"d": {"$or": [{"a": [1]}, {"b": [{"x": 1}]}]}}`: `at "d.$or[1].b[0]"`,
		`{"a": ["` + strings.Repeat("x", MaxSize) + `"]}`: "exceed the limit",
	} {
		if _, err := Parse([]byte(pattern)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.80s: got %v, want %s", pattern, err, want)
		}
	}
}

func TestFields(t *testing.T) {
	p, _ := Parse([]byte(`{"b.c": [1], "$or": [{"a": [1]}, {"b": {"d": [1]}}]}`))
	if got := p.Fields(); !slices.Equal(got, []string{"a", "b"}) {
		t.Error(got)
	}
}

// Random wildcards must match the same strings as equivalent regular expressions.
// "anything-but" must match the complement, and "$or" the union.
func TestWildcardProperties(t *testing.T) {
	random := rand.New(rand.NewPCG(32, 1))
	word := func(most int) (text string) {
		for range random.IntN(most + 1) {
			text += string(`aab*\`[random.IntN(5)])
		}
		return text
	}
	generate := func() (string, *regexp.Regexp) {
		literals, quoted := []string{}, []string{}
		for i, n := 0, 1+random.IntN(4); i < n; i++ {
			part := word(2)
			if part == "" && i > 0 && i < n-1 {
				part = "a"
			}
			literals, quoted = append(literals, strings.NewReplacer(`\`, `\\`, `*`, `\*`).Replace(part)), append(quoted, regexp.QuoteMeta(part))
		}
		return fmt.Sprintf(`{"wildcard": %q}`, strings.Join(literals, "*")), regexp.MustCompile("^" + strings.Join(quoted, ".*") + "$")
	}
	hits := 0
	for range 3000 {
		first, a := generate()
		second, b := generate()
		text := word(7)
		for pattern, want := range map[string]bool{
			`{"x.y": [` + first + `]}`:                                          a.MatchString(text),
			`{"x.y": [{"anything-but": ` + first + `}]}`:                        !a.MatchString(text),
			`{"x": {"$or": [{"y": [` + first + `]}, {"y": [` + second + `]}]}}`: a.MatchString(text) || b.MatchString(text),
		} {
			if got := matches(t, pattern, fmt.Sprintf(`{"x": [{"y": %q}]}`, text)); got != want {
				t.Fatalf("%s on %q: got %v", pattern, text, got)
			}
		}
		if a.MatchString(text) {
			hits++
		}
	}
	if hits < 100 {
		t.Errorf("only %d cases match", hits)
	}
}

// A backtracking matcher would not finish.
func TestManyWildcards(t *testing.T) {
	if matches(t, `{"x": [{"wildcard": "`+strings.Repeat("*a", 2000)+`*b"}]}`, `{"x": "`+strings.Repeat("a", 100_000)+`"}`) {
		t.Error("it matches")
	}
}

func FuzzPattern(f *testing.F) {
	for _, c := range cases {
		f.Add(`{"detail": {`+c.detail+`}}`, sample)
	}
	f.Fuzz(func(t *testing.T, pattern, event string) {
		p, err := Parse([]byte(pattern))
		var decoded map[string]any
		if err != nil || json.Unmarshal([]byte(event), &decoded) != nil {
			return
		}
		wrapped, err := Parse([]byte(`{"w": ` + pattern + `}`))
		if err == nil && wrapped.Matches(map[string]any{"w": []any{decoded}}) != p.Matches(decoded) {
			t.Error("nesting the pattern and the event changes the result")
		}
	})
}
