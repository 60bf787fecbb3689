package commands

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/sim"
)

// TestOutputDuringPartition checks that, when the voters that store an output are unreachable,
// it is fetched from the host itself before the reader times out.
func TestOutputDuringPartition(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 3, 1)
		defer f.StopAll()
		c := f.Client()
		defer c.Close()
		id := f.Send(c)
		f.AwaitCommand(id)

		// The reader is a voter without the output. The other voters are cut off.
		detail := f.Invocation(id, "n4").Detail
		var reader string
		for _, name := range []string{"n1", "n2", "n3"} {
			if reader == "" && !f.Nodes[name].Blobs().Has(detail) {
				reader = name
				continue
			}
			f.Net.Isolate(f.Hosts[name])
		}
		if reader == "" {
			t.Fatal("every voter has the output, want one without it")
		}

		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		r, err := f.Nodes[reader].Voter().StateWriter.Blob(ctx, f.Nodes["n4"].ID(), detail)
		if err != nil {
			t.Fatalf("reading on %s while the others are cut off: got %v, want the output", reader, err)
		}
		testcheck.NoError(t, r.Close())
		if !f.Nodes[reader].Blobs().Has(detail) {
			t.Errorf("%s does not have the output that it fetched, want it kept", reader)
		}

		f.Net.HealAll()
		if got := f.Invocation(id, "n4").State; got != fleet.Success {
			t.Errorf("n4 is %s, want Success", got)
		}
	})
}
