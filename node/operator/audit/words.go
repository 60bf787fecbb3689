package audit

// These functions turn the values of a line into parts of a sentence. Unless noted, they return ""
// for an empty value, so that a sentence leaves out what a line does not record.

import (
	"cmp"
	"strconv"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
	"fleet/node/operator"
	"fleet/node/spec/nodeset"
)

// maxQuoteWidth limits a user's text in a sentence, in terminal columns.
const maxQuoteWidth = 200

var (
	singleWord  = lazyregexp.New(`^[\w@.,:/=+\[\]-]*$`)
	onlyLetters = lazyregexp.New(`^[A-Za-z]*$`)
	wordBorder  = lazyregexp.New(`([a-z])([A-Z])`)
)

// quote marks text as someone else's. It escapes quotation marks, line breaks and invisible characters.
func quote(text string) string {
	if text == "" {
		return ""
	}
	return strconv.Quote(operator.CutWidth(text, maxQuoteWidth))
}

// word returns a name as it is, and quotes anything else. It escapes letters that could imitate a quotation mark.
func word(name string) string {
	if singleWord.MatchString(name) {
		return name
	}
	return strconv.QuoteToASCII(operator.CutWidth(name, maxQuoteWidth))
}

// list turns "a,b" into "a and b".
func list(names string) string { return words(strings.Split(names, ","), " and ") }

// words joins names, each as a word.
func words(names []string, separator string) string {
	return strings.Join(operator.Map(names, word), separator)
}

// plainWords turns "TimedOut" into "timed out".
func plainWords(identifier string) string {
	if !onlyLetters.MatchString(identifier) {
		return word(identifier)
	}
	return strings.ToLower(wordBorder.ReplaceAllString(identifier, "$1 $2"))
}

// optional puts a prefix before a part.
func optional(prefix, part string) string {
	if part == "" {
		return ""
	}
	return prefix + part
}

// because returns the free text that ends a sentence.
func because(text string) string { return optional(": ", quote(text)) }

func hostNames(r *fleet.AuditRecord) string {
	names := operator.Map(r.Hosts, func(h fleet.AuditHost) string { return h.Name })
	return word(nodeset.Fold(names))
}

// hostsOf names the hosts of a line, or counts them if it lists only some. It is never empty.
func hostsOf(r *fleet.AuditRecord) string {
	total := r.Detail["HostCount"]
	if total != "" && total != strconv.Itoa(len(r.Hosts)) {
		return word(total) + " hosts"
	}
	return cmp.Or(hostNames(r), "no hosts")
}

// exactDuration spells out seconds without rounding, as in "1 hour 30 minutes".
func exactDuration(seconds int64) string {
	units := []struct {
		name    string
		seconds int64
	}{{"day", 24 * 3600}, {"hour", 3600}, {"minute", 60}, {"second", 1}}

	var parts []string
	for _, unit := range units {
		if n := seconds / unit.seconds; n > 0 {
			parts = append(parts, operator.Count(int(n), unit.name))
		}
		seconds %= unit.seconds
	}
	return strings.Join(parts, " ")
}
