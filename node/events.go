package node

import "fleet/node/feature/events"

func (h quorumHalf) eventParts() []namedPart {
	return []namedPart{{"events", &events.Watcher{
		Store: h.Store, Observe: h.api.Observe, Commit: h.Notes().SetConditions,
		Stamp: h.Stamp, Heartbeat: h.heartbeatInterval(), Log: h.Log("events"),
	}}}
}
