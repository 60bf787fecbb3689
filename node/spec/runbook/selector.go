package runbook

// This file implements the subset of JSONPath that selects outputs from a step's result. A selector
// is "$" followed by steps, each of which is applied to the values that the previous one matched:
//
//	.Name  ['a','b']   fields of a map
//	[0]  [0,-1]        items of a list; a negative index counts from the end
//	[1:3]  [:2]        a slice of a list
//	.*  [*]            all fields or items
//	..Name             like .Name, but at any depth
//
// For {"Items": [{"Name": "a"}, {"Name": "b"}]}, $.Items[0].Name is "a", and $..Name is ["a", "b"].

import (
	"encoding/json"
	"maps"
	"slices"
	"strconv"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
)

const (
	maxSelector = 1024 // bytes

	// maxVisits limits the values that the selectors of a step look at, and the size of the lists
	// that they return. Each ".." multiplies both.
	maxVisits     = 1_000_000
	bytesPerVisit = 4
)

// A pathStep selects children of a value or, if deep is set, of the value and all its descendants.
type pathStep struct {
	deep bool

	// Exactly one of these is set.
	all     bool
	keys    []string
	indexes []int
	bounds  []string // start and end of a slice; each can be empty
}

const quotedKey = `'[^']*'|"[^"]*"`

var (
	dottedKey    = lazyregexp.New(`^[^\s.\[\]()*?'"]+`)
	bracketKeys  = lazyregexp.New(`^\[\s*(?:` + quotedKey + `)(?:\s*,\s*(?:` + quotedKey + `))*\s*\]`)
	bracketKey   = lazyregexp.New(quotedKey)
	bracketIndex = lazyregexp.New(`^\[\s*-?\d{1,9}(?:\s*,\s*-?\d{1,9})*\s*\]`)
	bracketSlice = lazyregexp.New(`^\[\s*(-?\d{1,9})?\s*:\s*(-?\d{1,9})?\s*\]`)
	bracketAll   = lazyregexp.New(`^\[\s*\*\s*\]`)
)

// CheckSelector checks the syntax of a selector.
func CheckSelector(selector string) error {
	_, err := parseSelector(selector)
	return err
}

func parseSelector(selector string) (steps []pathStep, err error) {
	rest, ok := strings.CutPrefix(strings.TrimSpace(selector), "$")
	if !ok || len(selector) > maxSelector {
		return nil, fleet.Errorf(fleet.Invalid, "invalid selector %.80q: expected a JSONPath of at most %d bytes, such as $.Items[0].Name", selector, maxSelector)
	}

	for rest != "" {
		var step pathStep
		text, dotted := strings.CutPrefix(rest, ".")
		text, step.deep = strings.CutPrefix(text, ".") // a second dot
		n := step.parse(text, dotted)
		if n == 0 {
			return nil, fleet.Errorf(fleet.Invalid, "invalid selector %.80q at %.20q: expected .key, ..key, ['key'], [n], [a,b], [a:b] or [*]; filters and functions are not supported", selector, rest)
		}
		steps = append(steps, step)
		rest = text[n:]
	}
	return steps, nil
}

// parse fills in p from the start of text, and returns the bytes consumed, or 0 if the step is
// invalid. dotted is whether a dot preceded text, which a step without brackets requires.
func (p *pathStep) parse(text string, dotted bool) int {
	if dotted && strings.HasPrefix(text, "*") {
		p.all = true
		return 1
	}
	if m := dottedKey.FindString(text); dotted && m != "" {
		p.keys = []string{m}
		return len(m)
	}

	if m := bracketKeys.FindString(text); m != "" {
		for _, key := range bracketKey.FindAllString(m, -1) {
			p.keys = append(p.keys, key[1:len(key)-1])
		}
		return len(m)
	}

	if m := bracketIndex.FindString(text); m != "" {
		for index := range strings.SplitSeq(m[1:len(m)-1], ",") {
			n, _ := strconv.Atoi(strings.TrimSpace(index)) // it has at most 9 digits
			p.indexes = append(p.indexes, n)
		}
		return len(m)
	}

	if m := bracketSlice.FindStringSubmatch(text); m != nil {
		p.bounds = m[1:]
		return len(m[0])
	}

	if m := bracketAll.FindString(text); m != "" {
		p.all = true
		return len(m)
	}
	return 0
}

// children returns what a step selects from one value. Those of a map are in the order of their keys.
func (p *pathStep) children(of any) (found []any) {
	switch of := of.(type) {
	case map[string]any:
		keys := p.keys
		if p.all {
			keys = slices.Sorted(maps.Keys(of))
		}
		for _, key := range keys {
			if child, ok := of[key]; ok {
				found = append(found, child)
			}
		}
	case []any:
		if p.all {
			return of
		}
		if p.bounds != nil {
			from := sliceBound(p.bounds[0], 0, len(of))
			to := sliceBound(p.bounds[1], len(of), len(of))
			return of[from:max(from, to)]
		}
		for _, i := range p.indexes {
			if i < 0 {
				i += len(of)
			}
			if i >= 0 && i < len(of) {
				found = append(found, of[i])
			}
		}
	}
	return found
}

// sliceBound converts a bound to a position within a list. An empty text gives ifOmitted.
func sliceBound(text string, ifOmitted, length int) int {
	n, err := strconv.Atoi(text)
	if err != nil {
		return ifOmitted
	}
	if n < 0 {
		n += length
	}
	return min(max(n, 0), length)
}

// Select evaluates a JSONPath selector. One that can match several values returns a list. It is
// an error if nothing matches.
func Select(selector string, in any) (any, error) { return new(selection).find(selector, in) }

// A selection counts the work of the selectors that share one maxVisits budget.
type selection struct{ visits int }

// addSizeToVisits adds the size of data to the visit count. Shared parts count each time they occur.
func (s *selection) addSizeToVisits(data any) {
	s.visits++
	if s.visits > maxVisits {
		return
	}

	switch data := data.(type) {
	case string:
		s.visits += len(data) / bytesPerVisit
	case json.Number:
		s.visits += len(data) / bytesPerVisit
	case []any:
		for _, item := range data {
			s.addSizeToVisits(item)
		}
	case map[string]any:
		for key, field := range data { // map order is harmless here: only the total is compared with the limit
			s.addSizeToVisits(key)
			s.addSizeToVisits(field)
		}
	}
}

// appendMatches appends what a step selects from values. It stops once maxVisits is exceeded.
func (s *selection) appendMatches(matches []any, step *pathStep, values []any) []any {
	everyChild := pathStep{all: true}
	for _, value := range values {
		if s.visits > maxVisits {
			break
		}

		found := step.children(value)
		matches = append(matches, found...)
		s.visits += 1 + len(found) + len(step.keys) + len(step.indexes)
		if step.deep {
			matches = s.appendMatches(matches, step, everyChild.children(value))
		}
	}
	return matches
}

// find implements Select, and charges its work to s.
func (s *selection) find(selector string, in any) (any, error) {
	steps, err := parseSelector(selector)
	if err != nil {
		return nil, err
	}

	current := []any{in}
	several := false // depends only on the selector, not on how many values match
	for _, step := range steps {
		namesOneChild := len(step.keys)+len(step.indexes) == 1
		if step.deep || !namesOneChild {
			several = true
		}
		current = s.appendMatches(nil, &step, current)
	}

	// Matches can repeat or contain each other, so their list can be far larger than the input.
	if several {
		s.addSizeToVisits(current)
	}

	switch {
	case s.visits > maxVisits:
		return nil, fleet.Errorf(fleet.TooLarge, "selector %.80q looks at too many values: use fewer .. and *", selector)
	case len(current) == 0:
		return nil, fleet.Errorf(fleet.Invalid, "selector %.80q matches nothing", selector)
	case several:
		return current, nil
	}
	return current[0], nil
}
