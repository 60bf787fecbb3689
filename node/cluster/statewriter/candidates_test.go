package statewriter

import (
	"context"
	"errors"
	"strings"
	"syscall"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/transport"
)

func TestHintFollowsProbeError(t *testing.T) {
	candidate := &fleet.Node{Name: "web1", Address: "10.0.0.2:7790"}
	for _, tt := range []struct {
		cause error
		hint  string
	}{
		{context.DeadlineExceeded, "open port 7790"},
		{errNoDialBack, "open port 7790"},
		{syscall.ECONNREFUSED, "start fleet on web1"},
		{syscall.ENETUNREACH, "check that web1 is up"},
		{transport.ErrHandshakeStalled, "the port is open, so check the MTU"},
		{errors.New("it belongs to another fleet"), "for details, run on ctl1: fleet doctor 10.0.0.2:7790"},
	} {
		err := errCannotConnect("ctl1", candidate, tt.cause)
		testcheck.Error(t, err, fleet.Conflict, tt.cause.Error())
		if hint := fleet.HintOf(err); !strings.HasPrefix(hint, tt.hint) {
			t.Errorf("%v: got hint %q, want %q", tt.cause, hint, tt.hint)
		}
	}
}
