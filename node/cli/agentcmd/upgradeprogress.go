package agentcmd

import (
	"context"
	"fmt"
	"maps"
	"sync"
	"time"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/cli/remoterun"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/operator/rollout"
	"fleet/node/operator/targets"
)

// offlinePoll is how often an upgrade checks whether the hosts that it waits for are offline.
const offlinePoll = 30 * time.Second

// upgradeProgress prints the progress of an upgrade.
type upgradeProgress struct {
	env *cmdenv.Env

	mu      sync.Mutex              // also keeps lines from mixing
	awaited map[fleet.NodeID]string // the names of unfinished hosts that were not reported as offline yet
}

// runWithProgress runs an upgrade. Its plan leaves out only the hosts that were known to be offline.
// One that goes down later can hold it up for hours, so the user must learn of that.
func runWithProgress(ctx context.Context, env *cmdenv.Env, api *client.Client, u *rollout.Upgrade) error {
	p := &upgradeProgress{env: env}

	var polling sync.WaitGroup
	defer polling.Wait()
	ctx, stopPolling := context.WithCancel(ctx)
	defer stopPolling()
	polling.Go(func() {
		for sleep.For(ctx, offlinePoll) {
			p.checkAwaitedHosts(ctx, api)
		}
	})

	return u.Run(ctx, api, rollout.Progress[rollout.UpgradedHost]{Sent: p.sent, Finished: p.finished})
}

func (p *upgradeProgress) sent(phase string, hosts []rollout.Host, commandID string) {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.awaited = map[fleet.NodeID]string{}
	for _, h := range hosts {
		p.awaited[h.ID] = h.Name
	}
	fmt.Fprintf(p.env.Err, "%s: %s  (command %s)\n", phase, display.EscapeCell(remoterun.FoldHosts(hosts)), commandID)
}

func (p *upgradeProgress) finished(h *rollout.UpgradedHost) {
	p.mu.Lock()
	defer p.mu.Unlock()

	delete(p.awaited, h.InstanceId)
	fmt.Fprintf(p.env.Err, "  %s  %s\n", display.EscapeCell(h.Name), remoterun.HostMark(p.env, h.Status, h.Reason))
}

func (p *upgradeProgress) checkAwaitedHosts(ctx context.Context, api *client.Client) {
	p.mu.Lock()
	awaited := maps.Clone(p.awaited)
	p.mu.Unlock()
	if len(awaited) == 0 {
		return
	}

	const strict = false // an agent that restarts can miss a heartbeat
	offline, err := targets.Offline(ctx, api, awaited, strict)
	if err != nil {
		return // a voter may be restarting, and the next check tries again
	}
	for id := range offline {
		p.reportOffline(id)
	}
}

// reportOffline prints a line for an offline host, unless it has finished or was reported already.
func (p *upgradeProgress) reportOffline(id fleet.NodeID) {
	p.mu.Lock()
	defer p.mu.Unlock()

	name, isAwaited := p.awaited[id]
	if !isAwaited {
		return
	}
	delete(p.awaited, id)
	fmt.Fprintf(p.env.Err, "  %s  is offline; waiting for it. To go on without it, press Ctrl-C and repeat this command\n", display.EscapeCell(name))
}
