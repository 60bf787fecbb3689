package gossip

import (
	"bytes"
	"fmt"
	"log/slog"
	"strings"
	"testing"
)

// With UDP blocked, memberlist warns on every probe, each time about a different host.
func TestWarningsAreNotRepeated(t *testing.T) {
	var out bytes.Buffer
	b := newLogBridge(slog.New(slog.NewTextHandler(&out, nil)))
	for i := range 10 {
		fmt.Fprintf(b, "[WARN] memberlist: Was able to connect to mi-%d over TCP but UDP probes failed, network may be misconfigured\n", i)
	}
	fmt.Fprintln(b, "[ERR] memberlist: Failed to send gossip to 10.0.0.1:7790: no route to host")
	if got := strings.Count(out.String(), "\n"); got != 2 || !strings.Contains(out.String(), "no route to host") {
		t.Errorf("%d lines, want one of each kind:\n%s", got, out.String())
	}
}
