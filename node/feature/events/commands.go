package events

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/command/ssmview"
	"fleet/node/fleet"
	"fleet/node/lib/shorten"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
)

// The detail types of commands.
const (
	TypeCommand    = "EC2 Command Status-change Notification"
	TypeInvocation = "EC2 Command Invocation Status-change Notification"
)

const actionSend = "SendCommand"

// notFailure is the failure argument for an event that is never reported as a failure.
const notFailure = false

// commandEvents converts a line of the audit trail about a command to events in the format of AWS
// EventBridge. The line records that the command was sent, that it ended on a host, or that it
// ended as a whole.
func (l Line) commandEvents() []Event {
	r := l.Record
	if r.Action == fleet.ActionHostResult {
		return l.invocationEvents()
	}

	d := l.commandDetail()
	d["expire-after"] = r.Detail["Expires"]
	d["comment"] = r.Detail["Comment"]
	name := fmt.Sprintf("Command %s by %s", r.Detail["Document"], r.Operator)
	if comment := r.Detail["Comment"]; comment != "" {
		name += " (" + cut(comment) + ")"
	}

	var what, reason string
	if r.Action == actionSend {
		d["status"] = "InProgress"
		d["status-details"] = "InProgress"
		d["parameters"] = l.sentParameters()
		what = name + " was sent to " + l.describeCommandTargets()
	} else {
		d["parameters"] = l.storedParameters()
		what = name + " " + describeStatus(r.Outcome)
		reason = l.describeCommandResults()
	}

	// A command can be part of an execution, such as a run of a maintenance window. The execution
	// has its own failure event, so marking the command too would report one failure twice.
	failed := r.Outcome == "Failed" || r.Outcome == "TimedOut"
	failure := failed && r.Detail["Execution"] == ""
	summary := formatSummary(what, reason, "fleet command show "+r.Target)
	return []Event{l.event(SourceSSM, TypeCommand, summary, failure, hostARNs(r.Hosts), d)}
}

// describeCommandTargets names the hosts of a command, or counts them if it cannot name them all.
func (l Line) describeCommandTargets() string {
	names, namedCount := formatNodeSet(l.Record.Hosts)
	if total := l.number("HostCount"); total > namedCount {
		return fmt.Sprintf("%d hosts", total)
	}
	return cmp.Or(names, "no hosts")
}

// describeCommandResults summarizes a finished command. Its record lists only the hosts on which it
// did not succeed.
func (l Line) describeCommandResults() string {
	r := l.Record
	if total := l.number("HostCount"); total > 0 {
		succeeded := l.number("Succeeded")
		successes := formatHostCount(succeeded, "succeeded", nil)
		failures := formatHostCount(total-succeeded, "did not succeed", r.Hosts)
		return join(", ", successes, failures)
	}

	// Either the counts are hidden from this reader, or the command had no hosts.
	if names, namedCount := formatNodeSet(r.Hosts); namedCount > 0 {
		return "it did not succeed on " + names
	}
	if r.Detail["StatusDetails"] == "NoInstancesInTag" {
		return "no host matched"
	}
	return ""
}

func (l Line) commandDetail() detail {
	r := l.Record
	d := detail{
		"command-id":          r.Target,
		"document-name":       r.Detail["Document"],
		"requested-date-time": cmp.Or(r.Detail["Requested"], r.Time),
		"status":              r.Outcome,
		"status-details":      r.Detail["StatusDetails"],
		"operator":            string(r.Operator),
	}
	if id := r.Detail["Execution"]; id != "" {
		d["execution-id"] = id
	}
	return d
}

func (l Line) sentParameters() map[string][]string {
	parameters := map[string][]string{}
	for name, items := range l.Record.Parameters {
		parameters[name] = strings.Split(items, "\n")
	}
	return parameters
}

// storedParameters returns the parameters of a command that has not been pruned yet, truncated
// and with passwords redacted as in an audit line.
func (l Line) storedParameters() map[string][]string {
	parameters := map[string][]string{}
	c := l.view.Command(fleet.CommandID(l.Record.Target))
	if c == nil {
		return parameters
	}

	viewOf := ssmview.Command
	if l.redactsInput() {
		viewOf = ssmview.RedactedCommand
	}
	stored := viewOf(c).Parameters
	delete(stored, "Baselines") // holds entire baselines, which the audit trail omits too

	const minShown = 40 // each parameter gets this much, even if the others have used up the room
	room := entry.MaxLineText
	for _, name := range slices.Sorted(maps.Keys(stored)) {
		redacted := raftfsm.HidePassword(name, strings.Join(stored[name], "\n"))
		items := shorten.Text(redacted, max(room, minShown))
		parameters[name] = strings.Split(items, "\n")
		room -= len(items)
	}
	return parameters
}

func (l Line) invocationEvents() (all []Event) {
	r := l.Record
	code := l.number("ExitCode")
	reason := cut(r.Detail["Reason"])
	if reason == "" && code > 0 {
		reason = fmt.Sprintf("exit code %d", code)
	}

	for _, h := range r.Hosts {
		d := l.commandDetail()
		d["instance-id"] = string(h.ID)
		d["exit-code"] = code
		what := fmt.Sprintf("Command %s by %s %s on %s", r.Detail["Document"], r.Operator, describeStatus(r.Outcome), h.Name)
		summary := formatSummary(what, reason, "fleet command output "+r.Target+" "+h.Name)
		all = append(all, l.hostEvent(h, SourceSSM, TypeInvocation, summary, notFailure, []string{hostARN(h.ID)}, d))
	}
	return all
}

func (l Line) sessionEvents() (all []Event) {
	r := l.Record
	status, reason := "Started", r.Detail["Comment"]
	if r.Action == fleet.ActionEndSession {
		status, reason = "Ended", r.Detail["Reason"]
	}

	user := cmp.Or(r.Detail["Account"], r.Detail["RunAs"], "root")

	// An emergency session bypasses the log, so its record comes from one voter, and names that voter.
	emergency := r.Voter != ""
	name := "Session"
	if emergency {
		name = "Emergency session"
	}

	for _, h := range r.Hosts {
		what := fmt.Sprintf("%s of %s as %s on %s %s", name, r.Operator, user, h.Name, strings.ToLower(status))
		summary := formatSummary(what, cut(reason), "fleet session show "+r.Target)
		all = append(all, l.hostEvent(h, SourceFleet, TypeSession, summary, notFailure, []string{hostARN(h.ID)}, detail{
			"session-id":  r.Target,
			"instance-id": string(h.ID),
			"status":      status,
			"operator":    string(r.Operator),
			"user":        user,
			"reason":      reason,
			"emergency":   emergency,
		}))
	}
	return all
}
