package runcmd

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/system/process"
)

// Both an up-to-date reader and a late one get a running command's output from their own
// offsets, and learn when it ends.
func TestReadWhileItRuns(t *testing.T) {
	const lines = 3000 // more than stays in memory
	long := strings.Repeat("x", 60)
	c := &children{do: func(_ context.Context, spec process.Spec) process.Exit {
		for i := range lines {
			if _, err := fmt.Fprintf(spec.Stdout, "%d %s\n", i, long); err != nil {
				t.Error(err)
			}
			if i%500 == 0 {
				time.Sleep(time.Second)
			}
		}
		_, _ = spec.Stderr.Write([]byte("over"))
		time.Sleep(time.Minute)
		return process.Exit{}
	}}
	simulate(t, c, func(t *testing.T, w *world, h *host) {
		var want strings.Builder
		for i := range lines {
			fmt.Fprintf(&want, "%d %s\n", i, long)
		}
		h.deliver(t, w.delivery(w.shell(1, "x")))
		read := func() {
			var at Cursor
			var out, errs string
			pieces := 0
			for errs == "" {
				ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
				p := h.Read(ctx, commandID(1), 1, at, 4096, false)
				cancel()
				if len(p.Stdout)+len(p.Stderr) > 4096 || p.Over {
					t.Fatalf("a piece of %d bytes, over: %v", len(p.Stdout)+len(p.Stderr), p.Over)
				}
				out, errs, at = out+string(p.Stdout), errs+string(p.Stderr), p.Next
				pieces++
			}
			if out != want.String() || errs != "over" {
				t.Errorf("%d of %d bytes in %d pieces, then %q", len(out), want.Len(), pieces, errs)
			}
		}
		read()
		read()
		if p := h.Read(t.Context(), commandID(1), 1, Cursor{}, 4096, true); !strings.HasSuffix(want.String(), string(p.Stdout)) || len(p.Stdout) != tail || string(p.Stderr) != "over" {
			t.Errorf("newest: %q %q", p.Stdout, p.Stderr)
		}
		h.reports(t, 1)
		synctest.Wait() // the result is reported just before the worker removes the live output
		if p := h.Read(t.Context(), commandID(1), 1, Cursor{}, 4096, false); !p.Over {
			t.Errorf("after its end: %+v", p)
		}
	})
}
