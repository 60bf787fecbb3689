package presence

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/lib/testcheck"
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
		if !b.sendRound(t.Context(), b.sendHeartbeat) {
			t.Error("the round failed, although two voters answer")
		}
	})
}

func TestLostVoterDoesNotEndOtherExcuses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		voters := []fleet.NodeID{v1, v2, v3}
		sent := map[fleet.NodeID]*atomic.Int32{v1: {}, v2: {}, v3: {}}
		var lost fleet.NodeID
		b := NewBeats(BeatsConfig{
			Voters:  func() []fleet.NodeID { return voters },
			Leader:  func() fleet.NodeID { return v1 },
			Excused: func(voter fleet.NodeID) bool { return voter != lost },
			Clock:   NewClock(time.Now, func() ([]fleet.NodeID, int) { return voters, 2 }),
			Now:     time.Now,
			Logger:  quiet(),
			Send: func(_ context.Context, voter fleet.NodeID) (time.Time, error) {
				sent[voter].Add(1)
				if voter == lost {
					return time.Time{}, net.ErrClosed
				}
				return time.Now(), nil
			},
		})
		lost = b.Regular()[1]

		ctx, cancel := context.WithTimeout(t.Context(), 80*time.Second)
		defer cancel()
		testcheck.NoError(t, b.Run(ctx))
		if got := sent[v1].Load(); got != 1 {
			t.Errorf("the leader got %d heartbeats, want 1", got)
		}
		if got := sent[lost].Load(); got < 5 {
			t.Errorf("the lost voter was tried %d times, want once in every interval", got)
		}
	})
}

// A voter that has just restarted excuses no host, and names no leader.
func TestRestartedVoterCausesNoHeartbeatsToOthers(t *testing.T) {
	voters := []fleet.NodeID{v1, v2, v3}
	for _, leader := range voters {
		synctest.Test(t, func(t *testing.T) {
			var restarted fleet.NodeID
			var toRestarted, toOthers atomic.Int32
			named := leader
			b := NewBeats(BeatsConfig{
				Voters:  func() []fleet.NodeID { return voters },
				Leader:  func() fleet.NodeID { return named },
				Excused: func(voter fleet.NodeID) bool { return voter == leader },
				Clock:   NewClock(time.Now, func() ([]fleet.NodeID, int) { return voters, 2 }),
				Now:     time.Now,
				Logger:  quiet(),
				Send: func(_ context.Context, voter fleet.NodeID) (time.Time, error) {
					if voter == restarted {
						toRestarted.Add(1)
					} else {
						toOthers.Add(1)
					}
					return time.Now(), nil
				},
			})
			restarted = b.Regular()[1]
			named = ""

			ctx, cancel := context.WithTimeout(t.Context(), 80*time.Second)
			defer cancel()
			time.AfterFunc(time.Minute, b.Kick)
			testcheck.NoError(t, b.Run(ctx))
			if got := toOthers.Load(); got != 2 {
				t.Errorf("the other voters got %d heartbeats, want the first and the one after Kick", got)
			}
			if got := toRestarted.Load(); got < 5 {
				t.Errorf("the restarted voter got %d heartbeats, want one in every interval", got)
			}
		})
	}
}
