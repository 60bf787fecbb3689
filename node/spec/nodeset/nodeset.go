// Package nodeset parses sets of node names in ClusterShell notation: "web[01-20]",
// "web[1-10/2]", "rack[1-2]n[01-04]", "a,b[1-3]". Operators apply from left to right, without
// precedence: "," is union, "!" difference, "&" intersection, and "^" symmetric difference.
//
// Names follow ClusterShell 1.9, where "1" and "01" are distinct. These differences are deliberate:
//
//   - Only valid node names are accepted: no spaces within a name and no
//     negative numbers. The caller of Expand resolves "@group" and wildcards.
//   - "web1[8-12]" is rejected. ClusterShell reads it as web[18-112], 95 hosts,
//     while the user probably means five.
//   - An expression's size is checked before it is expanded.
package nodeset

import (
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"fleet/node/fleet"
)

const (
	operators  = ",!&^"
	noOperator = 0 // used in place of the operator before the first operand
	// maxDigits limits the numbers in a range, so that they fit in 64 bits. A single number can be longer.
	maxDigits = 18
	maxName   = 253 // same limit as fleet.CheckNodeName
	// All operands together may expand to budgetFactor times the limit of one operand. This leaves
	// room for set differences, but bounds "a[1-1000],a[1-1000],…".
	budgetFactor = 8
)

// IsExpression reports whether s uses node set syntax, as opposed to being a single name. It
// does not validate s.
func IsExpression(s string) bool { return strings.ContainsAny(s, "[]@*?"+operators) }

// Fleet holds the lookups that Expand uses. If a function is nil, syntax that needs it is rejected.
type Fleet struct {
	// Group returns the nodes of "@name". name excludes the "@", and is "*" for "@*". Expand
	// returns any error unchanged.
	Group func(name string) ([]string, error)

	// Match returns the nodes whose names match a pattern with * and ?.
	Match func(pattern string) []string

	// Name maps a node's name or ID to one canonical identifier. Set operations compare these, so
	// "@web!web3" removes web3 however the group refers to it. It is not applied to the results of
	// Match.
	Name func(name string) string
}

// Expand returns the sorted names of an expression. No operand or intermediate result may have
// more than max names. Errors have kind fleet.Invalid, and include the 1-based byte position
// and a hint. A blank expression is the empty set.
func Expand(expr string, max int, f Fleet) ([]string, error) {
	p := &parser{expr: expr, max: max, fleet: f}
	if max > 0 {
		p.budget = min(max, math.MaxInt32) * budgetFactor
	}
	if strings.TrimLeft(expr, space) == "" {
		return nil, nil
	}

	set := map[string]struct{}{}
	op := byte(noOperator)
	for {
		names, err := p.parseOperand(op)
		if err != nil {
			return nil, err
		}
		set = apply(set, op, names)
		if len(set) > max {
			return nil, p.errTooManyNames(p.pos)
		}

		if p.pos == len(expr) {
			break
		}
		op = expr[p.pos]
		p.pos++
	}
	return slices.Sorted(maps.Keys(set)), nil
}

// apply combines the result so far with the next operand. It may modify set.
func apply(set map[string]struct{}, op byte, names []string) map[string]struct{} {
	switch op {
	case noOperator, ',':
		for _, name := range names {
			set[name] = struct{}{}
		}
	case '!':
		for _, name := range names {
			delete(set, name)
		}
	case '&':
		both := map[string]struct{}{}
		for _, name := range names {
			if _, ok := set[name]; ok {
				both[name] = struct{}{}
			}
		}
		return both
	case '^': // names has no duplicates
		for _, name := range names {
			if _, ok := set[name]; ok {
				delete(set, name)
			} else {
				set[name] = struct{}{}
			}
		}
	}
	return set
}

const space = " \t\r\n\v\f"

// parser parses one expression. pos is the current byte offset.
type parser struct {
	expr   string
	pos    int
	max    int
	budget int // remaining number of names that operands may expand to
	fleet  Fleet

	inGroup bool // the text is a name after @
}

func (p *parser) fail(pos int, format string, args ...any) *fleet.Error {
	at := []any{quote(p.expr), pos + 1}
	return fleet.Errorf(fleet.Invalid, "node set %s, character %d: "+format, append(at, args...)...)
}

func (p *parser) errTooManyNames(pos int) *fleet.Error {
	return p.fail(pos, "more than %d names", p.max).WithHint("use a smaller range, or select the hosts by label")
}

func quote(s string) string {
	const most = 80
	if len(s) > most {
		s = s[:most] + "…"
	}
	return strconv.Quote(s)
}

// parseOperand parses and expands the text up to the next operator or the end. The result has no
// duplicates.
func (p *parser) parseOperand(op byte) ([]string, error) {
	for p.pos < len(p.expr) && strings.IndexByte(space, p.expr[p.pos]) >= 0 {
		p.pos++
	}

	start := p.pos
	if p.pos < len(p.expr) && p.expr[p.pos] == '@' && p.fleet.Group != nil {
		p.pos++
		return p.parseGroup(start)
	}
	if end := p.operandEnd(); p.fleet.Match != nil && strings.ContainsAny(p.expr[start:end], "*?") {
		return p.match(start, end)
	}
	names, err := p.parseNames(op, start)
	if err != nil {
		return nil, err
	}
	return p.canonical(names), nil
}

// operandEnd returns the end offset of the operand at pos, which is the next operator outside
// brackets.
func (p *parser) operandEnd() int {
	inside := false
	for i := p.pos; i < len(p.expr); i++ {
		switch c := p.expr[i]; {
		case c == '[':
			inside = true
		case c == ']':
			inside = false
		case !inside && strings.IndexByte(operators, c) >= 0:
			return i
		}
	}
	return len(p.expr)
}

// parseGroup parses the text after an @ and returns its nodes: "@db", "@rack[1-3]".
func (p *parser) parseGroup(start int) ([]string, error) {
	var groups []string
	end := p.operandEnd()
	switch strings.Trim(p.expr[p.pos:end], space) {
	case "*":
		groups = []string{"*"}
		p.pos = end
	case "":
		return nil, p.fail(start, "missing saved target name after @").WithHint("list them with: fleet target ls")
	default:
		var err error
		p.inGroup = true
		groups, err = p.parseNames(noOperator, p.pos)
		p.inGroup = false
		if err != nil {
			return nil, err
		}
	}

	var all []string
	for _, g := range groups {
		names, err := p.fleet.Group(g)
		if err != nil {
			return nil, err
		}
		all = append(all, names...)
	}
	return p.limitNames(start, p.canonical(all))
}

// match returns the nodes that match a wildcard pattern.
func (p *parser) match(start, end int) ([]string, error) {
	pattern := strings.TrimRight(p.expr[start:end], space)
	if i := strings.IndexAny(pattern, "[]@"); i >= 0 {
		return nil, p.fail(start+i, "%q cannot be combined with a wildcard", string(pattern[i])).WithHint("use either web* or web[1-3]")
	}

	// Validate the rest of the pattern, with a letter in place of each wildcard.
	asName := strings.NewReplacer("*", "x", "?", "x").Replace(pattern)
	if err := p.checkText(asName, start); err != nil {
		return nil, err
	}
	p.pos = end
	return p.limitNames(start, p.fleet.Match(pattern))
}

// limitNames deduplicates the result of a Fleet lookup and counts it against the size limits.
func (p *parser) limitNames(start int, names []string) ([]string, error) {
	slices.Sort(names)
	names = slices.Compact(names)
	if err := p.chargeBudget(start, len(names)); err != nil {
		return nil, err
	}
	return names, nil
}

// chargeBudget counts the names of the operand at pos. It fails if there are too many, either in
// this operand or in all operands so far.
func (p *parser) chargeBudget(pos, count int) error {
	if count > p.max {
		return p.errTooManyNames(pos)
	}
	p.budget -= count
	if p.budget < 0 {
		return p.fail(pos, "the operands expand to more than %d names in total", p.max*budgetFactor).WithHint("list each host only once")
	}
	return nil
}

// canonical applies Fleet.Name, if it is set, and removes the duplicates that result.
func (p *parser) canonical(names []string) []string {
	if p.fleet.Name == nil {
		return names
	}
	out := make([]string, 0, len(names))
	for _, n := range names {
		out = append(out, p.fleet.Name(n))
	}
	slices.Sort(out)
	return slices.Compact(out)
}
