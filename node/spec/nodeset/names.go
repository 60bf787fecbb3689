package nodeset

// This file expands one operand of a node set into host names. It first cuts the operand into
// parts: rack[1-2]n[01-04] has the parts "rack", [1-2], "n" and [01-04]. It then expands each pair
// of brackets (ranges.go), and builds every combination, from rack1n01 to rack2n04.

import (
	"strings"

	"fleet/node/fleet"
)

// part is a piece of an operand: either literal text or numbers in brackets.
type part struct {
	pos  int    // offset in the expression
	text string // the literal text; empty for brackets

	ranges  string   // the text between the brackets
	numbers []string // what ranges expands to, without duplicates; set by fillNumbers
}

func (p part) isLiteral() bool { return p.text != "" }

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
		if op == noOperator {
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
		case c == '_' && p.inGroup: // as in the groups of Ansible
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

	if err := p.chargeBudget(parts[0].pos, count); err != nil {
		return nil, err
	}
	return productOf(parts), nil
}

// fillNumbers sets the numbers of each range in parts, and returns how many names they give together.
func (p *parser) fillNumbers(parts []part) (count int, _ error) {
	count = 1
	for i := range parts {
		if parts[i].isLiteral() {
			continue
		}
		if err := p.checkNeighbours(parts, i); err != nil {
			return 0, err
		}

		// The sizes of the ranges multiply, so the earlier ones limit the size of this one.
		room := p.max / count
		numbers, err := p.expandNumbers(parts, i, room)
		if err != nil {
			return 0, err
		}
		parts[i].numbers = numbers
		count *= len(numbers)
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

	// checkText has allowed _ only in the name of a group.
	if err := fleet.CheckNodeName(strings.ReplaceAll(firstName.String(), "_", "x")); err != nil {
		return p.fail(parts[0].pos, "invalid host name %q", firstName.String()).
			WithHint("a name must begin and end with a letter or digit")
	}
	return nil
}

// choices returns the texts that a part can contribute to a name.
func (p part) choices() []string {
	if p.isLiteral() {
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
		before-- // skip the 0 in web[1-2]0[1-4]
	}
	if before >= 0 && !parts[before].isLiteral() {
		return p.fail(parts[i].pos, "two adjacent ranges form a single number").
			WithHint("write it as one range, web[11-14,21-24], or put a letter, dot or hyphen between them")
	}
	return nil
}
