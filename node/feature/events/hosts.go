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

func (l Line) hostEvents() (all []Event) {
	r := l.Record
	add := func(h fleet.AuditHost, status, what, reason, command string) {
		d := detail{"instance-id": string(h.ID), "status": status}
		if seen := r.Detail["LastSeen"]; seen != "" {
			d["last-seen"] = seen
		}
		summary := formatSummary("Host "+h.Name+" "+what, reason, command)
		all = append(all, l.hostEvent(h, SourceFleet, TypeHost, summary, status == "Lost", []string{hostARN(h.ID)}, d))
	}

	for _, h := range r.Hosts {
		show := "fleet node show " + h.Name
		switch r.Action {
		case fleet.ActionHostLost:
			reason := "the voters have had no heartbeat since they started or it joined"
			if seen := r.Detail["LastSeen"]; seen != "" {
				reason = "no heartbeat since " + seen
			}
			add(h, "Lost", "is offline", l.withFlapping(reason), show)
		case fleet.ActionHostBack:
			add(h, "Back", "is online again", prefixed("it was reported offline at ", r.Detail["Since"]), show)
		case fleet.ActionJoin:
			add(h, "Joined", "joined the fleet", "", show)
			if old := l.view.Removal(fleet.NodeID(r.Detail["Replaces"])); old != nil && old.Index == r.Index {
				add(raftfsm.AuditHosts(l.view, old.Node.ID)[0], "Removed", "was replaced by a new host", "", "")
			}
		case fleet.ActionLeave:
			add(h, "Left", "left the fleet", "", "")
		case actionRemove:
			add(h, "Removed", fmt.Sprintf("was removed by %s", r.Operator), "", "")
		}
	}
	return all
}

func (l Line) withFlapping(reason string) string {
	if l.Record.Detail["Flapping"] == "" {
		return reason
	}
	return reason + " (" + flappingText + ")"
}

func (l Line) warningEvents() []Event {
	r := l.Record
	d := detail{"code": r.Target, "status": "Raised", "message": r.Detail["Message"], "remedy": r.Detail["Remedy"]}
	kind, _ := warning.Of(r.Target)
	d["severity"] = string(kind.Severity)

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
