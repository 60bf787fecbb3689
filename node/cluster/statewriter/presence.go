package statewriter

import (
	"context"
	"sync"

	"fleet/node/fleet"
	"fleet/node/peer/presence"
	"fleet/node/peer/rpc"
)

// Presence merges the heartbeats that the reachable voters have received.
func (w *Writer) Presence(ctx context.Context) map[fleet.NodeID]presence.Seen {
	servers, err := w.cfg.Quorum.Servers()
	if err != nil {
		w.cfg.Logger.Warn("cannot fetch host heartbeats from the other voters", "err", err)
	}

	var others []*rpc.PresenceResponse
	var asked sync.WaitGroup
	asked.Go(func() { others = askOthers(ctx, w, idsOf(servers), rpc.MethodPresence) })

	// Merge this voter's heartbeats while the calls are in flight.
	var all presence.Merger
	all.Add(w.cfg.Self, w.cfg.Presence())

	asked.Wait()
	for i, resp := range others {
		if resp != nil {
			all.Add(servers[i].ID, resp)
		}
	}
	return all.Result()
}
