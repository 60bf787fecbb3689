// Package lazyregexp compiles regular expressions on first use. Every CLI command and
// keeper initializes all packages, and needs few of their expressions.
package lazyregexp

import (
	"os"
	"regexp"
	"strings"
	"sync"
)

// Regexp returns the compiled expression. Its methods are shorthands.
type Regexp func() *regexp.Regexp

// New is a deferred [regexp.MustCompile]. A test binary compiles at once, so that any
// test of a package finds an invalid expression.
func New(expression string) Regexp {
	r := sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(expression) })
	if runsTests() {
		r()
	}
	return r
}

// runsTests reports whether "go test" started this process. It is false for a test binary that
// acts as a keeper or another child process, of which the tests start thousands.
func runsTests() bool {
	if len(os.Args) < 2 {
		return false
	}
	isTestBinary := strings.HasSuffix(strings.TrimSuffix(os.Args[0], ".exe"), ".test")
	return isTestBinary && strings.HasPrefix(os.Args[1], "-test.")
}

// Match calls [regexp.Regexp.Match].
func (r Regexp) Match(b []byte) bool { return r().Match(b) }

// MatchString calls [regexp.Regexp.MatchString].
func (r Regexp) MatchString(s string) bool { return r().MatchString(s) }

// FindString calls [regexp.Regexp.FindString].
func (r Regexp) FindString(s string) string { return r().FindString(s) }

// FindStringSubmatch calls [regexp.Regexp.FindStringSubmatch].
func (r Regexp) FindStringSubmatch(s string) []string { return r().FindStringSubmatch(s) }

// FindAllString calls [regexp.Regexp.FindAllString].
func (r Regexp) FindAllString(s string, n int) []string { return r().FindAllString(s, n) }

// FindAllStringSubmatch calls [regexp.Regexp.FindAllStringSubmatch].
func (r Regexp) FindAllStringSubmatch(s string, n int) [][]string {
	return r().FindAllStringSubmatch(s, n)
}

// ReplaceAllString calls [regexp.Regexp.ReplaceAllString].
func (r Regexp) ReplaceAllString(s, with string) string { return r().ReplaceAllString(s, with) }

// ReplaceAllStringFunc calls [regexp.Regexp.ReplaceAllStringFunc].
func (r Regexp) ReplaceAllStringFunc(s string, with func(string) string) string {
	return r().ReplaceAllStringFunc(s, with)
}
