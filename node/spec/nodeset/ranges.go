package nodeset

// This file expands the list between a pair of brackets in a node set. For example, the list in
// web[7,01-03,10-14/2] gives 7, 01, 02, 03, 10, 12 and 14. The numbers are strings, because leading
// zeros are part of a host's name. Throughout, pos is an offset in the expression, for messages.

import (
	"strconv"
	"strings"
)

// expandNumbers expands the bracketed list parts[i] to at most room numbers, counting duplicates.
func (p *parser) expandNumbers(parts []part, i, room int) ([]string, error) {
	// Digits next to the brackets become part of each number.
	digitsBefore := i > 0 && endsInDigit(parts[i-1].text)
	digitsAfter := i+1 < len(parts) && startsWithDigit(parts[i+1].text)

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

// rejectCarry rejects numbers that cross from 9 to 10, 99 to 100, and so on. After a digit, they
// are ambiguous: web1[8-12] could be five hosts, or the 95 from web18 to web112. present has the
// same numbers as a set.
func (p *parser) rejectCarry(numbers []string, present map[string]bool, pos int) error {
	for _, n := range numbers {
		if allNines := strings.Trim(n, "9") == ""; !allNines {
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
	case !ranged:
		return p.singleNumberSpan(begin, step, pos)
	}

	if err := p.checkBounds(begin, end, pos, digitsAfter); err != nil {
		return span{}, err
	}
	low, _ := strconv.ParseUint(begin, 10, 64) // both have at most maxDigits digits
	high, _ := strconv.ParseUint(end, 10, 64)
	return span{begin: begin, low: low, high: high, step: step}, nil
}

// singleNumberSpan returns the span for an item that is a number instead of a range.
func (p *parser) singleNumberSpan(number string, step uint64, pos int) (span, error) {
	if step != 1 {
		return span{}, p.fail(pos, "a step requires a range").WithHint("write a step as web[1-9/2]")
	}
	if len(number) > maxName {
		return span{}, p.fail(pos, "number too long: %d digits", len(number)).
			WithHint("a host name can have at most %d characters", maxName)
	}
	return span{begin: number, step: step}, nil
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
	step, _ = strconv.ParseUint(text, 10, 64) // validated above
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

func startsWithDigit(s string) bool { return s != "" && isDigit(s[0]) }

func endsInDigit(s string) bool { return s != "" && isDigit(s[len(s)-1]) }

func pad(s string, width int) string { return strings.Repeat("0", max(0, width-len(s))) + s }

func padded(s string) bool { return len(s) > 1 && s[0] == '0' }
