package node

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/fleet"
)

// TestOutputDuringPartition checks that, when the voters that store an output are unreachable,
// it is fetched from the host itself before the reader times out.
func TestOutputDuringPartition(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newSimulation(t, 3, 1)
		defer b.stopAll()
		c := b.client()
		defer c.Close()
		id := b.mustSend(c)
		b.await(id)
		detail := b.row(id, "n4").Detail
		var reader string
		for _, name := range []string{"n1", "n2", "n3"} {
			if reader == "" && !b.nodes[name].space.Blobs.Has(detail) {
				reader = name
				continue
			}
			b.net.Isolate(b.hosts[name])
		}
		if reader == "" {
			t.Fatal("every voter keeps the output")
		}
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		r, err := b.nodes[reader].voter.Load().Control.Blob(ctx, b.nodes["n4"].ID(), detail)
		if err != nil {
			t.Fatalf("%s, while the others are cut off: %v", reader, err)
		}
		if err := r.Close(); err != nil || !b.nodes[reader].space.Blobs.Has(detail) {
			t.Errorf("close: %v", err)
		}
		b.net.HealAll()
		if got := b.row(id, "n4").State; got != fleet.Success {
			t.Errorf("row: %s", got)
		}
	})
}
