package raftfsm

// This file keeps label changes from taking a host out of a recording policy.

import (
	"encoding/json"
	"maps"

	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/node/spec/recording"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// checkStillRecorded rejects setting and removing labels if a recording policy would no longer
// cover the host, unless the principal may change that policy. Another policy is no substitute,
// because it can have other auditors.
func checkStillRecorded(v state.View, by *fleet.Operator, id string, set []entry.Tag, removed []string) error {
	n := v.Node(fleet.NodeID(id))
	if n == nil || v.Features() < recordedHostsLevel {
		return nil
	}

	after := map[string]string{}
	maps.Copy(after, n.Labels)
	maps.Copy(after, entry.Labels(set))
	for _, key := range removed {
		delete(after, key)
	}

	const operation = entry.DefineOperation + fleet.RecordingPolicyType
	for _, d := range v.DefinitionsOfType(fleet.RecordingPolicyType) {
		if d.Newest().Removed {
			continue
		}
		var p fleet.RecordingPolicy // not recording.Parse, whose checks may differ between releases
		if err := json.Unmarshal(v.DefinedContent(d.Newest().Content), &p); err != nil {
			continue
		}

		leavesPolicy := recording.Covers(&p, n.Labels) && !recording.Covers(&p, after)
		if leavesPolicy && !policy.Of(by).Allows(policy.Request{Operation: operation, Name: d.Name}) {
			return fleet.CodeErrorf(fleet.Denied, "AccessDeniedException",
				"operator %q may not make this label change: it would take %s out of recording policy %s, which requires %s",
				by.Name, n.Name, d.Name, operation).
				WithHint("ask an operator who has that permission to change the label or the policy")
		}
	}
	return nil
}
