package quota

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestIdentitiesTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := NewQueue[rune](1, 1)
		finished := make(chan rune)
		const arrivals = "aaaabc"
		for _, id := range arrivals {
			go func() {
				release, _ := q.Acquire(t.Context(), id)
				defer release()
				finished <- id
			}()
			synctest.Wait()
		}

		order := ""
		for range arrivals {
			order += string(<-finished)
		}
		if order != "abcaaa" {
			t.Errorf("served in the order %s", order)
		}
	})
}

func TestAbandonedWaitsLeaveNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := NewQueue[string](1, 1)
		release, _ := q.Acquire(t.Context(), "holder")
		for _, id := range []string{"holder", "other"} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			if _, ok := q.Acquire(ctx, id); ok {
				t.Errorf("%s got a slot of a full queue", id)
			}
			cancel()
		}

		release()
		if len(q.lanes) != 0 || len(q.all) != 0 {
			t.Errorf("%d identities and %d slots remain", len(q.lanes), len(q.all))
		}
	})
}
