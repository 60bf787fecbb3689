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
	operators = ",!&^"
	first     = 0 // pseudo-operator that precedes the first operand
	// maxDigits limits the numbers in a range, so that they fit in 64 bits. A single number can be longer.
	maxDigits = 18
	maxName   = 253 // same limit as fleet.CheckNodeName
	// All operands together may expand to repeats*max names. This leaves room for set differences,
	// but bounds "a[1-1000],a[1-1000],…".
	repeats = 8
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
		p.budget = int(min(int64(max), math.MaxInt32)) * repeats
	}
	if strings.TrimLeft(expr, space) == "" {
		return nil, nil
	}

	set := map[string]struct{}{}
	op := byte(first)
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

func apply(set map[string]struct{}, op byte, names []string) map[string]struct{} {
	switch op {
	case first, ',':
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

// part is a piece of an operand: either literal text or numbers in brackets.
type part struct {
	text    string
	numbers []string // without duplicates
	pos     int
	ranges  string // the text between the brackets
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
		if groups, err = p.parseNames(first, p.pos); err != nil {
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
	if len(names) > p.max {
		return nil, p.errTooManyNames(start)
	}
	p.budget -= len(names)
	if p.budget < 0 {
		return nil, p.errOverBudget(start)
	}
	return names, nil
}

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

func (p *parser) errOverBudget(pos int) *fleet.Error {
	return p.fail(pos, "the operands expand to more than %d names in total", p.max*repeats).WithHint("list each host only once")
}

// parseNames parses an operand made of literal text and ranges. op is the preceding operator.
func (p *parser) parseNames(op byte, start int) ([]string, error) {
	var parts []part
	for p.pos < len(p.expr) && strings.IndexByte(operators, p.expr[p.pos]) < 0 {
		from := p.pos
		if p.expr[from] != '[' {
			text, err := p.readLiteral()
			if err != nil {
				return nil, err
			}
			if text != "" {
				parts = append(parts, part{text: text, pos: from})
			}
			continue
		}

		n := strings.IndexByte(p.expr[from:], ']')
		if n < 0 {
			return nil, p.fail(from, "unclosed [").WithHint("write a range as web[1-3]")
		}
		p.pos += n + 1
		parts = append(parts, part{ranges: p.expr[from+1 : from+n], pos: from})
	}

	if len(parts) == 0 {
		where, neighbour := "after", op
		if op == first {
			where, neighbour = "before", p.expr[p.pos] // p.pos is in range: Expand handles an empty expression
		}
		return nil, p.fail(start, "missing name %s %q", where, string(neighbour)).
			WithHint("remove the operator, or put a host or a set on both sides of it: a,b[1-3]")
	}
	return p.expand(parts)
}

// readLiteral reads the text up to the next range or operator. Spaces can follow it only at the end of an operand.
func (p *parser) readLiteral() (string, error) {
	from := p.pos
	n := strings.IndexAny(p.expr[from:], "["+operators)
	if n < 0 {
		n = len(p.expr) - from
	}
	p.pos += n

	text := p.expr[from:p.pos]
	if p.pos == len(p.expr) || p.expr[p.pos] != '[' {
		text = strings.TrimRight(text, space)
	}
	return text, p.checkText(text, from)
}

func (p *parser) checkText(text string, pos int) error {
	for i := range len(text) {
		c := text[i]
		switch {
		case isDigit(c), c >= 'a' && c <= 'z', c >= 'A' && c <= 'Z', c == '-', c == '.':
			continue
		case strings.IndexByte(space, c) >= 0:
			return p.fail(pos+i, "a name cannot contain spaces").WithHint("separate names with commas: a,b[1-3]")
		case c == ']':
			return p.fail(pos+i, "unmatched ]").WithHint("write a range as web[1-3]")
		case c == '@':
			return p.fail(pos+i, "groups are not supported here").
				WithHint("list the hosts by name, or select them by label; instead of USER@HOST, use HOST --user USER")
		case c == '*', c == '?':
			return p.fail(pos+i, "wildcards are not supported here").WithHint("use a range such as web[01-20], or select the hosts by label")
		default:
			r := []rune(text[i:])[0]
			return p.fail(pos+i, "invalid character %q in a host name", string(r)).
				WithHint("use letters, digits, dots and hyphens; operators are , ! & and ^")
		}
	}
	return nil
}

// expand returns an operand's names, the Cartesian product of its parts. It checks sizes
// before allocating.
func (p *parser) expand(parts []part) ([]string, error) {
	count, err := p.fillNumbers(parts)
	if err != nil {
		return nil, err
	}
	if err := p.checkNames(parts); err != nil {
		return nil, err
	}

	if count > p.max {
		return nil, p.errTooManyNames(parts[0].pos)
	}
	p.budget -= count
	if p.budget < 0 {
		return nil, p.errOverBudget(parts[0].pos)
	}
	return productOf(parts), nil
}

// fillNumbers sets the numbers of each range in parts, and returns how many names they give together.
func (p *parser) fillNumbers(parts []part) (count int, _ error) {
	count = 1
	for i := range parts {
		if parts[i].text != "" {
			continue
		}
		if err := p.checkNeighbours(parts, i); err != nil {
			return 0, err
		}

		numbers, err := p.expandNumbers(parts, i, p.max/count)
		if err != nil {
			return 0, err
		}
		parts[i].numbers = numbers
		count *= len(numbers) // cannot exceed p.max, given the limit passed above
	}
	return count, nil
}

// checkNames validates the names of an operand without building them all. They differ only in
// their digits, so it checks the length of the longest and the form of the first.
func (p *parser) checkNames(parts []part) error {
	longest := 0
	var firstName strings.Builder
	for _, part := range parts {
		choices := part.choices()
		firstName.WriteString(choices[0])

		widest := 0
		for _, choice := range choices {
			widest = max(widest, len(choice))
		}
		longest += widest
	}

	if longest > maxName {
		return p.fail(parts[0].pos, "name too long: %d characters", longest).
			WithHint("a host name can have at most %d characters", maxName)
	}
	if err := fleet.CheckNodeName(firstName.String()); err != nil {
		return p.fail(parts[0].pos, "invalid host name %q", firstName.String()).
			WithHint("a name must begin and end with a letter or digit")
	}
	return nil
}

// choices returns the texts that a part can contribute to a name.
func (p part) choices() []string {
	if p.text != "" {
		return []string{p.text}
	}
	return p.numbers
}

// productOf returns every name that results from choosing one number of each range.
func productOf(parts []part) []string {
	names := []string{""}
	for _, part := range parts {
		choices := part.choices()
		next := make([]string, 0, len(names)*len(choices))
		for _, name := range names {
			for _, c := range choices {
				next = append(next, name+c)
			}
		}
		names = next
	}
	return names
}

// checkNeighbours rejects two ranges that are adjacent or separated only by digits, because
// the resulting numbers would be ambiguous.
func (p *parser) checkNeighbours(parts []part, i int) error {
	before := i - 1
	if before > 0 && isNumber(parts[before].text) {
		before--
	}
	if before >= 0 && parts[before].text == "" {
		return p.fail(parts[i].pos, "two adjacent ranges form a single number").
			WithHint("write it as one range, web[11-14,21-24], or put a letter, dot or hyphen between them")
	}
	return nil
}

// expandNumbers expands the bracketed list parts[i] to at most room numbers, counting duplicates.
func (p *parser) expandNumbers(parts []part, i, room int) ([]string, error) {
	// Digits next to the brackets become part of each number.
	digitsBefore := i > 0 && endsInDigit(parts[i-1].text)
	digitsAfter := i+1 < len(parts) && parts[i+1].text != "" && isDigit(parts[i+1].text[0])

	var out []string
	seen := map[string]bool{}
	pos := parts[i].pos + len("[")
	for item := range strings.SplitSeq(parts[i].ranges, ",") {
		s, err := p.parseSpan(item, pos, digitsAfter)
		if err != nil {
			return nil, err
		}

		count := s.count()
		if count > uint64(max(room, 0)) {
			return nil, p.errTooManyNames(pos)
		}
		room -= int(count)

		for k := range count {
			if text := s.number(k); !seen[text] {
				seen[text] = true
				out = append(out, text)
			}
		}
		pos += len(item) + len(",")
	}

	if digitsBefore && !digitsAfter {
		if err := p.rejectCarry(out, seen, parts[i].pos); err != nil {
			return nil, err
		}
	}
	return out, nil
}

// rejectCarry rejects numbers that cross from 9 to 10, 99 to 100, and so on. present is the same
// numbers as a set.
func (p *parser) rejectCarry(numbers []string, present map[string]bool, pos int) error {
	for _, n := range numbers {
		if strings.Trim(n, "9") != "" {
			continue
		}
		if next := "1" + strings.Repeat("0", len(n)); present[next] {
			return p.fail(pos, "digits before a range from %s to %s are ambiguous", n, next).
				WithHint("put all digits inside the brackets: instead of web1[8-12], write web[18-19,110-112] or web[18-112]")
		}
	}
	return nil
}

// span is one item of a bracketed list: "7", "01-20" or "1-9/2".
type span struct {
	begin     string // the first number as it was written, with any leading zeros
	low, high uint64 // both zero for a single number, which may not fit in 64 bits
	step      uint64
}

func (s span) count() uint64 { return (s.high-s.low)/s.step + 1 }

// number returns the number with index k, padded to the width of the first.
func (s span) number(k uint64) string {
	if k == 0 {
		return s.begin
	}
	return pad(strconv.FormatUint(s.low+k*s.step, 10), len(s.begin))
}

// parseSpan parses an item. digitsAfter means that digits follow the closing bracket.
func (p *parser) parseSpan(item string, pos int, digitsAfter bool) (span, error) {
	const how = "use numbers and ranges: web[1,3-5], web[01-20], web[1-9/2]"
	bounds, step, err := p.cutStep(item, pos, digitsAfter)
	if err != nil {
		return span{}, err
	}

	begin, end, ranged := strings.Cut(bounds, "-")
	begin, end = strings.Trim(begin, space), strings.Trim(end, space)
	if !ranged {
		end = begin
	}
	switch {
	case strings.Trim(item, space) == "":
		return span{}, p.fail(pos, "empty range").WithHint(how)
	case ranged && begin == "":
		return span{}, p.fail(pos, "negative numbers are not allowed").WithHint("write the hyphen before the brackets: web-[1-3]")
	case !isNumber(begin) || !isNumber(end):
		return span{}, p.fail(pos, "invalid numeric range %s", quote(item)).WithHint(how)
	case !ranged && step != 1:
		return span{}, p.fail(pos, "a step requires a range").WithHint("write a step as web[1-9/2]")
	case !ranged && len(begin) > maxName:
		return span{}, p.fail(pos, "number too long: %d digits", len(begin)).
			WithHint("a host name can have at most %d characters", maxName)
	case !ranged:
		return span{begin: begin, step: step}, nil
	}

	if err := p.checkBounds(begin, end, pos, digitsAfter); err != nil {
		return span{}, err
	}
	low, _ := strconv.ParseUint(begin, 10, 64) // both have at most maxDigits digits
	high, _ := strconv.ParseUint(end, 10, 64)
	return span{begin: begin, low: low, high: high, step: step}, nil
}

// cutStep splits "1-9/2" into "1-9" and 2. The default step is 1.
func (p *parser) cutStep(item string, pos int, digitsAfter bool) (bounds string, step uint64, _ error) {
	bounds, text, stepped := strings.Cut(item, "/")
	if !stepped {
		return bounds, 1, nil
	}
	if digitsAfter {
		return "", 0, p.fail(pos, "a step cannot be combined with digits after the brackets").
			WithHint("put the digits inside the brackets: instead of web[1-5/2]0, write web[10-50/20]")
	}

	text = strings.Trim(text, space)
	if !isNumber(text) || len(text) > maxDigits || strings.Trim(text, "0") == "" {
		return "", 0, p.fail(pos, "invalid step %s", quote(text)).WithHint("write a step as web[1-9/2]")
	}
	step, _ = strconv.ParseUint(text, 10, 64)
	return bounds, step, nil
}

// checkBounds checks the length, padding and order of the two numbers of a range.
func (p *parser) checkBounds(begin, end string, pos int, digitsAfter bool) error {
	// With digits after the brackets, even a single 0 is a leading zero.
	zeroBeforeDigits := digitsAfter && begin == "0"
	hasLeadingZeros := padded(begin) || padded(end) || zeroBeforeDigits
	sameLength := len(begin) == len(end)
	switch {
	case len(begin) > maxDigits || len(end) > maxDigits:
		return p.fail(pos, "numbers in a range can have at most %d digits", maxDigits).WithHint("list these numbers individually")
	case hasLeadingZeros && !sameLength:
		width := max(len(begin), len(end))
		return p.fail(pos, "%s and %s differ in length, and one has leading zeros", begin, end).
			WithHint("write %s-%s, or the numbers without leading zeros", pad(begin, width), pad(end, width))
	case len(begin) > len(end), sameLength && begin > end:
		return p.fail(pos, "range start %s is greater than its end %s", begin, end).WithHint("write %s-%s", end, begin)
	}
	return nil
}

func isDigit(c byte) bool { return c >= '0' && c <= '9' }

func isNumber(s string) bool { return s != "" && strings.Trim(s, "0123456789") == "" }

func endsInDigit(s string) bool { return s != "" && isDigit(s[len(s)-1]) }

func pad(s string, width int) string { return strings.Repeat("0", max(0, width-len(s))) + s }

func padded(s string) bool { return len(s) > 1 && s[0] == '0' }
