package receiver

import (
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"

	"fleet/node/command/journal"
	"fleet/node/fleet"
	"fleet/node/peer/rpc"
)

// A local failure becomes a response that the operator can see. An invalid order is an error.
func TestNotReady(t *testing.T) {
	full := &os.PathError{Op: "write", Path: "/d/trust.json", Err: syscall.ENOSPC}
	for _, tt := range []struct {
		err  error
		want string // empty: an error
	}{
		{fmt.Errorf("save: %w", full), "the disk is full: save: write /d/trust.json"},
		{fmt.Errorf("journal: %w", journal.ErrFailed), "journal: the journal failed"},
		{fleet.Errorf(fleet.Unavailable, "the disk of /d is full"), "the disk of /d is full"},
		{fleet.Errorf(fleet.Invalid, "no trust.json"), ""},
		{fleet.Errorf(fleet.Denied, "signed by another root"), ""},
	} {
		resp, err := notReadyResponse(tt.err)
		switch {
		case tt.want == "":
			if err == nil || resp != nil {
				t.Errorf("%v: %v, %v", tt.err, resp, err)
			}
		case err != nil || resp.State != rpc.DeliverNotReady || !strings.HasPrefix(resp.Reason, tt.want):
			t.Errorf("%v: %+v, %v; want %q", tt.err, resp, err, tt.want)
		}
	}
}
