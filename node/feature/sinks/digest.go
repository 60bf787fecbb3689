package sinks

// A message can have a thousand events, but a mail or chat post has room for only a few. This file
// merges similar events into items, such as "3 hosts are offline: web[1-3]", and ranks those with
// failures first. digesttext.go then lists as many as fit.

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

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

// An item is one line of a digest, which summarizes one or more events.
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
	hasLeader := map[string]bool{} // by kind
	for _, entry := range items {
		entry.leads = entry.failure && !hasLeader[entry.kind]
		if entry.leads {
			hasLeader[entry.kind] = true
			leaders = append(leaders, entry)
		} else {
			others = append(others, entry)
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
