package voter

import (
	"context"
	"os"
	"runtime/debug"
	"time"

	"fleet/node/lib/sleep"
)

// Connections make up most of a large voter's heap, and the default GOGC of 100 would let the
// heap grow to twice its live size.
const (
	tightHeapFrom    = 5000 // connections
	tightHeapPercent = 50
)

// limitHeap makes the process collect garbage sooner once this voter has many connections, unless GOGC is set.
func (v *Voter) limitHeap(ctx context.Context) error {
	for os.Getenv("GOGC") == "" && sleep.For(ctx, 5*time.Second) {
		if v.cfg.Transport.Stats().Open >= tightHeapFrom {
			debug.SetGCPercent(tightHeapPercent)
			break
		}
	}
	return nil
}
