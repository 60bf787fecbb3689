package patchcmd

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/lib/sleep"
	"fleet/node/operator/patching"
	"fleet/node/spec/nodeset"
)

// slowScan is how long a scan can go without a result before the likely causes are printed.
const slowScan = 30 * time.Second

// scanProgress tracks the hosts that a scan is waiting for.
type scanProgress struct {
	env *cmdenv.Env

	mu         sync.Mutex
	pending    map[*patching.Host]string // their names
	lastResult time.Time
}

// showScanProgress keeps one line on the terminal current, until stop is called. Call it when
// the scan starts.
func showScanProgress(ctx context.Context, env *cmdenv.Env, set *patching.Set) (stop func()) {
	if !env.ErrTTY {
		return func() {}
	}

	p := &scanProgress{env: env, pending: map[*patching.Host]string{}, lastResult: env.Now()}
	for _, h := range set.Hosts {
		if h.Reason == "" { // a host that is not scanned already has its reason
			p.pending[h] = h.Name
		}
	}
	total := len(p.pending)
	set.Scanned = p.recordScanned
	fmt.Fprintf(env.Err, "scanning %s ...\n", display.Count(total, "host"))

	ctx, cancel := context.WithCancel(ctx)
	var showing sync.WaitGroup
	showing.Go(func() { p.draw(ctx, total) })
	return func() {
		cancel()
		showing.Wait()
	}
}

func (p *scanProgress) recordScanned(h *patching.Host) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.pending, h)
	p.lastResult = p.env.Now()
}

// draw updates the line every second, until ctx ends.
func (p *scanProgress) draw(ctx context.Context, total int) {
	show, erase := p.env.Progress()
	defer erase()

	began := p.env.Now()
	explained := false
	for sleep.For(ctx, time.Second) {
		p.mu.Lock()
		names := slices.Collect(maps.Values(p.pending))
		stalled := p.env.Now().Sub(p.lastResult) >= slowScan
		p.mu.Unlock()

		if len(names) == 0 {
			return
		}
		if stalled && !explained {
			erase()
			p.env.Notes([]string{"a scan can take several minutes if a mirror does not respond or the package manager is busy; it continues if you press Ctrl-C"})
			explained = true
		}

		elapsed := p.env.Now().Sub(began).Round(time.Second)
		show(fmt.Sprintf("%d/%d hosts  %s  waiting for %s", total-len(names), total, elapsed, nodeset.Fold(names)))
	}
}
