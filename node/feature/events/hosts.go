package events

import (
	"fmt"

	"fleet/node/fleet"
	"fleet/node/spec/warning"
	"fleet/raftfsm"
)

const actionRemove = "DeregisterManagedInstance"

// flappingText is appended to the summary of a problem that recurred soon after it was resolved.
const flappingText = "it keeps returning, so its end is reported only once that lasts"

// hostChange is what happened to a host.
type hostChange struct {
	status  string // for the event's detail
	what    string // follows the host's name in the summary
	reason  string // optional
	command string // optional; shows more
}

// hostEvents returns the events of an audit line about hosts that went offline, returned, joined
// or left the fleet.
func (l Line) hostEvents() (all []Event) {
	r := l.Record
	for _, h := range r.Hosts {
		change, ok := l.changeOfHost(h)
		if !ok {
			continue
		}
		all = append(all, l.hostChangeEvent(h, change))

		// A host that joins can replace another, which the same log entry then removes.
		if r.Action == fleet.ActionJoin {
			removal := l.view.Removal(fleet.NodeID(r.Detail["Replaces"]))
			if removal != nil && removal.Index == r.Index {
				old := raftfsm.AuditHosts(l.view, removal.Node.ID)[0]
				all = append(all, l.hostChangeEvent(old, hostChange{status: "Removed", what: "was replaced by a new host"}))
			}
		}
	}
	return all
}

// changeOfHost describes the line's action. ok is false if that action has no host event.
func (l Line) changeOfHost(h fleet.AuditHost) (_ hostChange, ok bool) {
	r := l.Record
	show := "fleet node show " + h.Name
	switch r.Action {
	case fleet.ActionHostLost:
		reason := "the voters have had no heartbeat since they started or it joined"
		if seen := r.Detail["LastSeen"]; seen != "" {
			reason = "no heartbeat since " + seen
		}
		return hostChange{status: "Lost", what: "is offline", reason: l.withFlapping(reason), command: show}, true
	case fleet.ActionHostBack:
		reason := prefixed("it was reported offline at ", r.Detail["Since"])
		return hostChange{status: "Back", what: "is online again", reason: reason, command: show}, true
	case fleet.ActionJoin:
		return hostChange{status: "Joined", what: "joined the fleet", command: show}, true
	case fleet.ActionLeave:
		return hostChange{status: "Left", what: "left the fleet"}, true
	case actionRemove:
		return hostChange{status: "Removed", what: fmt.Sprintf("was removed by %s", r.Operator)}, true
	}
	return hostChange{}, false
}

func (l Line) hostChangeEvent(h fleet.AuditHost, change hostChange) Event {
	d := detail{"instance-id": string(h.ID), "status": change.status}
	if seen := l.Record.Detail["LastSeen"]; seen != "" {
		d["last-seen"] = seen
	}

	summary := formatSummary("Host "+h.Name+" "+change.what, change.reason, change.command)
	failure := change.status == "Lost"
	return l.hostEvent(h, SourceFleet, TypeHost, summary, failure, []string{hostARN(h.ID)}, d)
}

func (l Line) withFlapping(reason string) string {
	if l.Record.Detail["Flapping"] == "" {
		return reason
	}
	return reason + " (" + flappingText + ")"
}

// warningEvents returns the event of an audit line that raises or clears a status warning.
func (l Line) warningEvents() []Event {
	r := l.Record
	d := detail{"code": r.Target, "status": "Raised", "message": r.Detail["Message"], "remedy": r.Detail["Remedy"]}
	kind, _ := warning.Of(r.Target)
	d["severity"] = string(kind.Severity)

	// A secondary warning is not a failure, because its root cause has its own event.
	failure := r.Detail["Secondary"] == ""
	summary := formatSummary("Warning", join("; ", l.withFlapping(r.Detail["Message"]), r.Detail["Remedy"]), "")
	if r.Action == fleet.ActionWarningCleared {
		d["status"] = "Cleared"
		failure = false
		summary = formatSummary("Warning cleared", r.Detail["Message"], "")
	}

	if len(r.Hosts) == 1 {
		d["instance-id"] = string(r.Hosts[0].ID)
		return []Event{l.hostEvent(r.Hosts[0], SourceFleet, TypeWarning, summary, failure, hostARNs(r.Hosts), d)}
	}
	return []Event{l.event(SourceFleet, TypeWarning, summary, failure, nil, d)}
}
