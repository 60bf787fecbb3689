package state

import (
	"fmt"
	"strconv"
	"strings"

	"fleet/node/fleet"
)

// HoldPrefix starts the key of a condition that copies a hold from its host. The rest of the key is
// HOST/POSITION/KIND/OWNER, and the value is "SECONDS FAILED REASON".
const HoldPrefix = "hold/"

// HoldsOf returns the prefix of a host's conditions.
func HoldsOf(id fleet.NodeID) string { return HoldPrefix + string(id) + "/" }

// HoldCondition returns the key and value for a hold, whose fields are untrusted.
func HoldCondition(id fleet.NodeID, position int, h fleet.Hold) (key, value string) {
	const maxOwner = 160 // bytes; more than any real name, and the key still fits
	owner := strings.ToValidUTF8(h.Owner[:min(len(h.Owner), maxOwner)], "")
	key = fmt.Sprintf("%s%02d/%.12s/%s", HoldsOf(id), position, h.Kind, owner)
	return key, fmt.Sprintf("%d %t %s", h.Since.Nanos()/1e9, h.Failed, h.Reason)
}

// HostOfHold returns the host of such a condition.
func HostOfHold(c *Condition) fleet.NodeID {
	id, _, _ := strings.Cut(strings.TrimPrefix(c.Key, HoldPrefix), "/")
	return fleet.NodeID(id)
}

// HostHolds returns the holds that a host has last reported, oldest first.
func (v View) HostHolds(id fleet.NodeID) (holds []fleet.Hold) {
	for _, c := range v.Conditions(HoldsOf(id)) {
		key := strings.SplitN(strings.TrimPrefix(c.Key, HoldsOf(id)), "/", 3)
		value := strings.SplitN(c.Value, " ", 3)
		if len(key) < 3 || len(value) < 3 {
			continue // a later release has another format
		}

		seconds, _ := strconv.ParseInt(value[0], 10, 64) //nolint:errcheck // 0 means unknown
		holds = append(holds, fleet.Hold{
			Kind:   fleet.HoldKind(key[1]),
			Owner:  key[2],
			Since:  fleet.InstantOf(seconds * 1e9),
			Failed: value[1] == "true",
			Reason: value[2],
		})
	}
	return holds
}

// LockHolds returns the locks of runbook runs as holds, by host. A lock without hosts covers none here.
func (v View) LockHolds() map[fleet.NodeID][]fleet.Hold {
	holds := map[fleet.NodeID][]fleet.Hold{}
	for _, e := range v.OpenExecutions() {
		for _, step := range e.Steps {
			if step.Lock == nil || step.Status != fleet.ExecutionSuccess {
				continue
			}
			hold := fleet.Hold{Kind: fleet.HoldByRunbook, Owner: e.ID, Since: fleet.InstantOf(step.Ended), Reason: "locked"}
			for _, id := range step.Lock.Hosts {
				holds[id] = append(holds[id], hold)
			}
		}
	}
	return holds
}
