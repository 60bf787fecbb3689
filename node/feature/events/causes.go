package events

// Why an association failed. A host's reason can quote what a step printed, so it is shown only to
// readers who may see the association's runs on that host. It is never in the audit trail.

import "fleet/node/fleet"

func (l Line) showsCauseOn(host fleet.NodeID) bool {
	if l.OmitCauses {
		return false
	}
	return l.ReadsRuns == nil || l.ReadsRuns(l.Record.Target, uint32(l.number("Version")), host)
}

// rolloutCause returns the first host that failed in a rollout, with its reason. It returns "" if
// there is none, or if the rollout has been pruned.
func (l Line) rolloutCause() string {
	execution := l.view.Execution(l.Record.Detail["Execution"])
	if execution == nil || l.number("Failed") == 0 {
		return ""
	}

	for _, step := range execution.Steps {
		command := l.view.Command(step.Command)
		if command == nil {
			continue
		}
		for invocation := range l.view.EachInvocation(command.ID) {
			host := command.Targets[invocation.Index]
			failed := invocation.State == fleet.Failed || invocation.State == fleet.ExecutionTimedOut
			if failed && invocation.Reason != "" && l.showsCauseOn(host) {
				return l.view.NodeName(host) + ": " + cut(invocation.Reason)
			}
		}
	}
	return ""
}
