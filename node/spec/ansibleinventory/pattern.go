package ansibleinventory

import (
	"cmp"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"fleet/node/lib/lazyregexp"
)

// letters is the order of an alphabetic range.
const letters = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"

var (
	// An IPv6 address needs brackets to have a port. Other hosts have colons only within ranges.
	bracketedWithPort = lazyregexp.New(`^\[(.+)\]:(\d+)$`)
	plainWithPort     = lazyregexp.New(`^((?:[^:\[\]]|\[[^\]]*\])+):(\d+)$`)

	// hostPattern is stricter than Ansible, which takes a misplaced "key=value" for a host.
	hostPattern = lazyregexp.New(`^[\pL\pN_:\[][\pL\pN_:\[\].@%-]*$`)

	errPattern = errors.New("expected a host name or address")
	errRange   = errors.New("invalid range: expected one such as [1:9], [01:20:2] or [a:f]")
)

// splitPort separates the port, if there is one, from a host pattern.
func splitPort(pattern string) (hosts, port string) {
	if match := bracketedWithPort.FindStringSubmatch(pattern); match != nil {
		return match[1], match[2]
	}
	if match := plainWithPort.FindStringSubmatch(pattern); match != nil {
		return match[1], match[2]
	}
	return pattern, ""
}

// expandRanges returns the names that a pattern such as rack[a:c]-[01:20] stands for. It fails if
// there are more than limit.
func expandRanges(pattern string, limit int) ([]string, error) {
	if len(pattern) > maxNameLength || !hostPattern.MatchString(pattern) || strings.HasSuffix(pattern, ":") {
		return nil, errPattern
	}
	if limit < 1 {
		return nil, errTooManyHosts
	}

	head, rest, hasRange := strings.Cut(pattern, "[")
	names := []string{head}
	for hasRange {
		bounds, tail, closed := strings.Cut(rest, "]")
		if !closed {
			return nil, errRange
		}
		values, err := rangeValues(bounds)
		if err != nil {
			return nil, err
		}
		if len(values) > limit/len(names) {
			return nil, errTooManyHosts
		}

		var text string // up to the next range
		text, rest, hasRange = strings.Cut(tail, "[")
		names = extendNames(names, values, text)
	}
	return names, nil
}

// extendNames returns each of the names with each of the values, followed by text.
func extendNames(names, values []string, text string) []string {
	extended := make([]string, 0, len(names)*len(values))
	for _, name := range names {
		for _, value := range values {
			extended = append(extended, name+value+text)
		}
	}
	return extended
}

// rangeValues expands FIRST:LAST or FIRST:LAST:STEP. FIRST defaults to 0.
func rangeValues(bounds string) ([]string, error) {
	first, rest, _ := strings.Cut(bounds, ":")
	last, stepText, _ := strings.Cut(rest, ":")
	step, err := strconv.ParseInt(cmp.Or(stepText, "1"), 10, 16)
	if err != nil || step < 1 {
		return nil, errRange
	}

	if isLetter(first) && isLetter(last) {
		return letterRange(first, last, int(step))
	}
	return numberRange(cmp.Or(first, "0"), last, uint64(step))
}

func isLetter(text string) bool { return len(text) == 1 && strings.Contains(letters, text) }

func letterRange(first, last string, step int) ([]string, error) {
	from := strings.Index(letters, first)
	to := strings.Index(letters, last)
	if from > to {
		return nil, errRange
	}

	var values []string
	for i := from; i <= to; i += step {
		values = append(values, letters[i:i+1])
	}
	return values, nil
}

func numberRange(first, last string, step uint64) ([]string, error) {
	from, err := strconv.ParseUint(first, 10, 32)
	if err != nil {
		return nil, errRange
	}
	to, err := strconv.ParseUint(last, 10, 32)
	if err != nil || from > to {
		return nil, errRange
	}
	if (to-from)/step >= maxEntries {
		return nil, errTooManyHosts
	}

	zeroPadded := len(first) > 1 && first[0] == '0'
	if zeroPadded && len(first) != len(last) {
		return nil, errRange
	}

	var values []string
	for n := from; n <= to; n += step {
		values = append(values, fmt.Sprintf("%0*d", len(first), n))
	}
	return values, nil
}
