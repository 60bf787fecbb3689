// Package lazyregexp compiles regular expressions on first use. Every CLI command and
// keeper initializes all packages, and needs few of their expressions.
package lazyregexp

import (
	"regexp"
	"slices"
	"sync"
)

// Regexp returns the compiled expression. Its methods are shorthands.
type Regexp func() *regexp.Regexp

var (
	declaredMu sync.Mutex
	declared   []string // the arguments of New
)

// New is a deferred [regexp.MustCompile], for package-level variables.
func New(expression string) Regexp {
	declaredMu.Lock()
	defer declaredMu.Unlock()
	declared = append(declared, expression)

	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(expression) })
}

// Declared returns the expressions of all linked packages. An invalid one would panic only at its
// first use, so a test of node/cli compiles them all.
func Declared() []string {
	declaredMu.Lock()
	defer declaredMu.Unlock()
	return slices.Clone(declared)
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
