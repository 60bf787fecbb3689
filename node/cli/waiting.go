package cli

import (
	"context"
	"fmt"

	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/operator/targets"
	"fleet/node/spec/nodeset"
)

// maxChecked is how many running hosts are checked for missed heartbeats at a time.
const maxChecked = 1000

// explainWait reports hosts that go offline after accepting the command, until ctx ends.
func (v *viewer) explainWait(ctx context.Context) {
	reported := map[fleet.NodeID]bool{}
	explainPause := v.live != nil && v.progress.w == nil // else the progress line names them
	for sleep.For(ctx, askEvery) {
		open := map[fleet.NodeID]string{}
		v.screen.Lock()
		for id, i := range v.a.Open {
			if !reported[id] && len(open) < maxChecked {
				open[id] = firstOf(i.Name, string(id))
			}
		}
		if explainPause && len(open) > 0 && v.now().Sub(v.heard) >= saysWhy {
			explainPause = false
			fmt.Fprintf(v.err, "no new output; waiting for %s\n", escapeCell(nodeset.Fold(v.a.Busy())))
		}
		v.screen.Unlock()

		asking, cancel := context.WithTimeout(ctx, askEvery)
		offline, _ := targets.Offline(asking, v.api, open, true) // retried in the next round
		cancel()

		v.screen.Lock()
		var names []string
		for id := range offline {
			if _, waiting := v.a.Open[id]; waiting {
				reported[id], names = true, append(names, open[id])
			}
		}
		if len(names) > 0 {
			v.progress.clear()
			fmt.Fprintf(v.err, "no recent heartbeat from %s; waiting for a reconnect or the command's timeout\n", escapeCell(nodeset.Fold(names)))
		}
		v.screen.Unlock()
	}
}
