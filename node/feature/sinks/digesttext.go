package sinks

// This file renders a digest, the summary of a batch of events, for a mail or chat post of limited size:
//
//	- Jan 2 15:04:05 UTC FAILURE: 3 hosts are offline: web[1-3]
//	Not shown: 12 more events (command: 12). See: fleet event ls
//
// Each item of the digest merges similar events. The items are already ranked, and start with the
// "leaders": one item for each kind of failure. If space runs out, leaders are shortened, whereas other
// items are only counted in the last line. The argument escape quotes text for the destination's markup.

import (
	"cmp"
	"fmt"
	"strings"
	"time"
)

// title returns a subject: the fleet, the most important item, and how much else there is.
func (d digest) title(cfg Config) string {
	first := d.items[0]
	fleetName := clip(oneLine(cmp.Or(cfg.Fleet, "fleet")), maxFleetName)
	title := "[" + fleetName + "] " + clip(first.text, maxTitle)
	if rest := d.total - first.count; rest > 0 {
		title += " (and " + countEvents(rest, d.failures-first.failures()) + ")"
	}
	return title
}

func (i item) failures() int {
	if i.failure {
		return i.count
	}
	return 0
}

func countEvents(events, failures int) string {
	plural := func(n int, noun string) string {
		if n != 1 {
			noun += "s"
		}
		return fmt.Sprint(n, " ", noun)
	}
	if failures == 0 {
		return plural(events, "more event")
	}
	return plural(events, "more event") + ", including " + plural(failures, "failure")
}

// list returns a line for each item that fits in limit bytes, and counts the other events by
// kind. The first lines are shortened until each kind of failure has one. No line starts with an
// event's text.
func (d digest) list(limit int, escape func(string) string) string {
	const reserve = 300 // bytes for the last line

	var b strings.Builder
	var hidden []item
	events, failures := d.total, d.failures // not listed so far
	leaders := d.countLeaders()
	for position, entry := range d.items {
		room := limit - reserve - b.Len()
		line := entry.line(escape)
		if entry.leads {
			line = entry.lineWithin(leaderLineLimit(room, leaders-position), escape)
		}

		if len(line) > room {
			hidden = append(hidden, entry)
			continue
		}
		b.WriteString(line)
		events -= entry.count
		failures -= entry.failures()
	}

	if events > 0 {
		counts := countKinds(hidden, events, escape)
		fmt.Fprintf(&b, "Not shown: %s%s. See: fleet event ls\n", countEvents(events, failures), counts)
	}
	return strings.TrimSuffix(b.String(), "\n")
}

func (d digest) countLeaders() (n int) {
	for _, entry := range d.items {
		if entry.leads {
			n++
		}
	}
	return n
}

// leaderLineLimit returns the bytes that the next leader may use. Those that remain share the room equally.
func leaderLineLimit(room, remainingLeaders int) int {
	const minLine = 56 // a chat post must fit one such line for each of typeNames
	return max(room/remainingLeaders, minLine)
}

func (i item) line(escape func(string) string) string { return i.linePrefix() + escape(i.text) + "\n" }

// lineWithin returns the item's line, shortened to at most limit bytes. Escaping changes the
// length, so it shortens the text in steps of 5% until the line fits.
func (i item) lineWithin(limit int, escape func(string) string) string {
	const minText = len("x...")
	short := i
	size := len(i.text)
	for len(short.line(escape)) > limit {
		size -= 1 + size/20
		short.text = clip(i.text, max(size, minText))
	}
	return short.line(escape)
}

// linePrefix returns what precedes the item's text in a list.
func (i item) linePrefix() string {
	prefix := "- "
	if at, err := time.Parse(time.RFC3339, i.time); err == nil {
		prefix += at.UTC().Format("Jan 2 15:04:05 UTC ")
	}
	if i.failure {
		prefix += "FAILURE: "
	}
	return prefix
}

// eventsByKind returns the kinds of some items, in order of first appearance, and their numbers of events.
func eventsByKind(items []item) (kinds []string, counts map[string]int) {
	counts = map[string]int{}
	for _, entry := range items {
		if counts[entry.kind] == 0 {
			kinds = append(kinds, entry.kind)
		}
		counts[entry.kind] += entry.count
	}
	return kinds, counts
}

// countKinds breaks a total down as " (host: 3, other: 9)". It returns "" if it names no kind.
// "other" counts the kinds that do not fit, and the events that the message itself has omitted.
func countKinds(hidden []item, total int, escape func(string) string) string {
	const maxNamed = 180 // bytes

	kinds, counts := eventsByKind(hidden)
	text := ""
	other := total
	for _, kind := range kinds {
		part := fmt.Sprintf("%s: %d, ", escape(kind), counts[kind])
		if len(text)+len(part) <= maxNamed {
			text += part
			other -= counts[kind]
		}
	}
	if text == "" {
		return ""
	}

	if other > 0 {
		text += fmt.Sprint("other: ", other)
	}
	return " (" + strings.TrimSuffix(text, ", ") + ")"
}
