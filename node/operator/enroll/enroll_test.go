package enroll

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/fleet"
)

type silentObserver struct{}

func (silentObserver) Progress(string, int, int) {}
func (silentObserver) Note(string)               {}
func (silentObserver) Warn([]fleet.Warning)      {}

// Ctrl-C can end ssh before it cancels the context.
func TestInterruptionIsNoFailure(t *testing.T) {
	for _, interrupted := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			if interrupted {
				time.AfterFunc(20*time.Millisecond, cancel)
			}

			e := &enrollment{Options: Options{Concurrency: 1, Observer: silentObserver{}}}
			h := &host{}
			sshExits := func(context.Context, *host) error { return errors.New("ssh exited") }
			err := e.forEach(ctx, "joining", []*host{h}, sshExits)

			if (err != nil) != interrupted || h.failed() == interrupted {
				t.Errorf("interrupted: %v; the step returned %v, and the host's error is %v", interrupted, err, h.Err)
			}
		})
	}
}
