package events

import (
	"fmt"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/shorten"
	"fleet/node/spec/nodeset"
)

// maxPhrase limits, in bytes, each part of a summary that comes from a host or an operator.
const maxPhrase = 200

// formatSummary returns "WHAT: REASON; see: COMMAND" on one line, without the empty parts.
func formatSummary(what, reason, command string) string {
	return strings.Join(strings.Fields(join("; see: ", join(": ", what, reason), command)), " ")
}

// join joins the parts that are not empty.
func join(separator string, parts ...string) string {
	return strings.Join(slices.DeleteFunc(parts, func(p string) bool { return p == "" }), separator)
}

func prefixed(prefix, text string) string {
	if text == "" {
		return ""
	}
	return prefix + text
}

func cut(text string) string { return shorten.Text(text, maxPhrase) }

// formatNodeSet returns the names of hosts as a node set. It skips those without an ID, which are hidden.
func formatNodeSet(hosts []fleet.AuditHost) (set string, named int) {
	var names []string
	for _, h := range hosts {
		if h.ID != "" {
			names = append(names, h.Name)
		}
	}
	return cut(nodeset.Fold(names)), len(names)
}

// formatHostCount returns text such as "2 failed (web[1-2])", or "" for a count of 0.
func formatHostCount(count int, outcome string, hosts []fleet.AuditHost) string {
	switch set, named := formatNodeSet(hosts); {
	case count == 0:
		return ""
	case named == 0:
		return fmt.Sprintf("%d %s", count, outcome)
	case named < count:
		return fmt.Sprintf("%d %s (including %s)", count, outcome, set)
	default:
		return fmt.Sprintf("%d %s (%s)", count, outcome, set)
	}
}

// describeStatus describes the status of a command, an invocation or an execution.
func describeStatus(status string) string {
	switch status {
	case "Pending":
		return "is waiting to start"
	case "InProgress":
		return "started"
	case "Success":
		return "succeeded"
	case "Failed":
		return "failed"
	case "TimedOut":
		return "timed out"
	case "Cancelled", "Skipped", "Missed":
		return "was " + strings.ToLower(status)
	}
	return "is " + strings.ToLower(status)
}
