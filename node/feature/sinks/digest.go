package sinks

// A message can have a thousand events, but a mail or chat post has room for only a few. This file
// merges similar events into items, ranks those with failures first, and lists as many as fit:
//
//	- Jan 2 15:04:05 UTC FAILURE: 3 hosts are offline: web[1-3]
//	Not shown: 12 more events (command: 12). See: fleet event ls

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/nodeset"
)

const (
	maxTitle     = 140 // bytes of an item in a subject
	maxSummary   = 500
	maxHostList  = 500
	maxKindName  = 60
	maxFleetName = 40

	// maxSimilar is how many different summaries of one kind are listed one by one.
	maxSimilar = 3
)

// A digest is a human-readable summary of a Message. Its strings are single lines of printable
// characters.
type digest struct {
	items           []item // one of each kind of failure, the other failures, then the rest; large groups first
	total, failures int    // events, including omitted ones
}

// An item stands for one or more events.
type item struct {
	text    string
	kind    string // see KindName
	leads   bool   // true for the first failure of each kind
	time    string // of the last event
	count   int
	failure bool
}

func digestOf(m *Message) digest {
	d := digest{total: len(m.Events) + m.Omitted, failures: m.OmittedFailures}
	for _, similar := range groupBy(m.Events, similarityKey) {
		// Each distinct summary gets an item, unless there are too many. Changes of host state are
		// always merged, as in "3 hosts are offline".
		groups := groupBy(similar, (*fleet.Event).Summary)
		if len(groups) > maxSimilar || hostState(&similar[0]) != "" {
			groups = [][]fleet.Event{similar}
		}

		for _, g := range groups {
			last := &g[len(g)-1]
			d.items = append(d.items, item{
				text:    describe(g),
				kind:    KindName(last),
				time:    last.Time,
				count:   len(g),
				failure: last.Failure(),
			})
			if last.Failure() {
				d.failures += len(g)
			}
		}
	}

	d.items = rankItems(d.items)
	return d
}

// rankItems returns the items in the order of a digest, with leads set. It reorders its argument.
func rankItems(items []item) []item {
	slices.SortStableFunc(items, func(a, b item) int {
		switch {
		case a.failure == b.failure:
			return cmp.Compare(b.count, a.count)
		case a.failure:
			return -1
		}
		return 1
	})

	// Each kind of failure gets a line at the top, so that a frequent kind cannot crowd out a rare one.
	var leaders, others []item
	for _, i := range items {
		i.leads = i.failure && !slices.ContainsFunc(leaders, func(l item) bool { return l.kind == i.kind })
		if i.leads {
			leaders = append(leaders, i)
		} else {
			others = append(others, i)
		}
	}
	return slices.Concat(leaders, others)
}

// typeNames shortens the types of events.
var typeNames = map[string]string{
	"EC2 Command Status-change Notification":                      "command",
	"EC2 Command Invocation Status-change Notification":           "invocation",
	"Maintenance Window State-change Notification":                "window",
	"Maintenance Window Execution State-change Notification":      "window run",
	"Maintenance Window Task Execution State-change Notification": "window task",
	"Rollout State Change":                                        "rollout",
	"EC2 State Manager Association State Change":                  "association rollout",
	"EC2 State Manager Instance Association State Change":         "association",
	"Configuration Compliance State Change":                       "compliance",
	"Security Hub Findings - Imported":                            "finding",
	"Parameter Store Change":                                      "parameter",
	"Parameter Store Policy Action":                               "parameter policy",
	"Host State Change":                                           "host",
	"Status Warning":                                              "warning",
	"Session State Change":                                        "session",
	"Audit Record":                                                "audit",
	"EC2 Automation Execution Status-change Notification":         "runbook",
	"EC2 Automation Step Status-change Notification":              "runbook step",
	"Approval Request":                                            "approval",
	"Access Request State Change":                                 "access request",
	"Patch Report":                                                "patch report",
	"Upcoming Maintenance Window":                                 "upcoming window",
}

// KindName names an event's kind for people, such as "window run failure". Each code of a
// warning is a kind.
func KindName(e *fleet.Event) string {
	name := cmp.Or(typeNames[e.DetailType], e.DetailType) + " " + e.Text("code")
	if e.Failure() {
		name += " failure"
	}
	return clip(oneLine(strings.Join(strings.Fields(name), " ")), maxKindName)
}

// groupBy groups events by key, in order of first appearance.
func groupBy(events []fleet.Event, key func(*fleet.Event) string) (groups [][]fleet.Event) {
	index := map[string]int{}
	for _, e := range events {
		k := key(&e)
		if _, ok := index[k]; !ok {
			index[k] = len(groups)
			groups = append(groups, nil)
		}
		groups[index[k]] = append(groups[index[k]], e)
	}
	return groups
}

// similarityKey returns a grouping key. Events share a key if they are repeats, or report the same
// thing about different hosts.
func similarityKey(e *fleet.Event) string {
	host := e.Text(fleet.EventHostName)
	typeName := typeNames[e.DetailType]

	var subject string // what the event is about, apart from its host
	switch {
	case host == "":
		subject = e.Summary()
	case typeName == "compliance" || typeName == "finding":
		// Of the summary "Host NAME OUTCOME: DETAILS", use the outcome. It keeps different rules and
		// opposite results apart.
		withoutHost := strings.Replace(e.Summary(), "Host "+host, "", 1)
		subject, _, _ = strings.Cut(withoutHost, ": ")
	default:
		// The fields that this type of event lacks are empty.
		subject = e.Text("command-id") + e.Text("association-id") + e.Text("compliance-type") + e.Text("code")
	}
	return fmt.Sprintf("%q %t %q %q", e.DetailType, e.Failure(), e.Text("status"), subject)
}

// hostStates completes "500 hosts ..." for each status of a Host State Change.
var hostStates = map[string]string{
	"Lost":    "are offline",
	"Back":    "are online again",
	"Joined":  "joined the fleet",
	"Left":    "left the fleet",
	"Removed": "were removed",
}

func hostState(e *fleet.Event) string {
	if e.DetailType != "Host State Change" {
		return ""
	}
	return hostStates[e.Text("status")]
}

// describe returns the text for a group of events. What happened comes before the hosts,
// because a subject has room only for the start.
func describe(group []fleet.Event) string {
	var hosts []string
	for _, e := range group {
		hosts = append(hosts, e.Text(fleet.EventHostName))
	}
	slices.Sort(hosts)
	hosts = slices.Compact(hosts)

	last := &group[len(group)-1]
	text := clip(oneLine(cmp.Or(last.Summary(), last.DetailType)), maxSummary)
	if len(hosts) > 1 {
		folded := clip(oneLine(nodeset.Fold(hosts)), maxHostList)
		if state := hostState(last); state != "" {
			text = fmt.Sprintf("%d hosts %s: %s", len(hosts), state, folded)
		} else {
			text = fmt.Sprintf("%s (the last of similar events on %d hosts: %s)", text, len(hosts), folded)
		}
	}
	if len(group) > len(hosts) {
		text += fmt.Sprintf(" (%d events)", len(group))
	}
	return text
}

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
	const minLine = 56  // bytes; a chat post must fit one such line for each of typeNames

	leaders := 0
	for _, i := range d.items {
		if i.leads {
			leaders++
		}
	}

	var b strings.Builder
	events, failures := d.total, d.failures // not listed so far
	hidden := map[string]int{}              // events by kind
	var kinds []string                      // the keys of hidden, in order
	for position, entry := range d.items {
		room := limit - reserve - b.Len()
		line := entry.line(escape)
		if entry.leads {
			// The leaders come first, and those that remain share the room equally.
			share := room / (leaders - position)
			line = entry.lineWithin(max(share, minLine), escape)
		}

		if len(line) > room {
			if hidden[entry.kind] == 0 {
				kinds = append(kinds, entry.kind)
			}
			hidden[entry.kind] += entry.count
			continue
		}
		b.WriteString(line)
		events -= entry.count
		failures -= entry.failures()
	}

	if events > 0 {
		counts := countKinds(kinds, hidden, events, escape)
		fmt.Fprintf(&b, "Not shown: %s%s. See: fleet event ls\n", countEvents(events, failures), counts)
	}
	return strings.TrimSuffix(b.String(), "\n")
}

func (i item) line(escape func(string) string) string { return i.linePrefix() + escape(i.text) + "\n" }

// lineWithin returns the item's line, shortened to at most limit bytes. Escaping changes the
// length, so it shortens the text in steps of 5% until the line fits.
func (i item) lineWithin(limit int, escape func(string) string) string {
	const minText = len("x...")
	short := i
	for size := len(i.text); len(short.line(escape)) > limit; {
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

// countKinds breaks a total down as " (host: 3, other: 9)". It returns "" if it names no kind.
func countKinds(kinds []string, counts map[string]int, total int, escape func(string) string) string {
	const maxNamed = 180 // bytes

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
