package presence

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/sleep"
)

// A voter that times out and then answers must not end the wait for its replacement.
func TestLateAnswerCountsOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		voters := []fleet.NodeID{v1, v2, v3}
		delays := map[fleet.NodeID]time.Duration{}
		b := NewBeats(BeatsConfig{
			Voters: func() []fleet.NodeID { return voters },
			Leader: func() fleet.NodeID { return v1 },
			Clock:  NewClock(time.Now, func() ([]fleet.NodeID, int) { return voters, 2 }),
			Now:    time.Now,
			Logger: quiet(),
			Send: func(ctx context.Context, voter fleet.NodeID) (time.Time, error) {
				sleep.For(ctx, delays[voter])
				return time.Now(), ctx.Err()
			},
		})

		order := b.order()
		delays[order[0]] = answerTimeout + time.Second
		delays[order[1]] = time.Hour
		delays[order[2]] = 2 * time.Second
		if !b.sendRound(t.Context()) {
			t.Error("the round failed, although two voters answer")
		}
	})
}
