package notifier

import (
	"errors"
	"slices"
	"testing"
	"time"

	"fleet/node/lib/testcheck"
	"fleet/node/spec/warning"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

func TestOutage(t *testing.T) {
	inWorld(t, func(w *world) {
		w.put("alerts", webhook("failure"))
		w.put("other", webhook("session"))
		go func() { testcheck.NoError(w.t, w.part.Run(w.t.Context())) }()
		lasting := func(d time.Duration, want ...string) {
			w.t.Helper()
			time.Sleep(d)
			var got []string
			for _, a := range slices.Concat(w.accepted("alerts"), w.tried("other")) {
				got = append(got, a.Events[0].Text("status"))
			}
			if !slices.Equal(got, want) {
				w.t.Fatalf("sent %q, want %q", got, want)
			}
		}
		lost := new(warning.NoQuorum.With())
		w.outage.Store(lost)
		lasting(20 * time.Second) // an election
		w.outage.Store(nil)
		lasting(time.Minute)

		w.outage.Store(lost)
		lasting(41*time.Second, "Raised")
		lasting(time.Hour, "Raised")
		w.outage.Store(nil)
		lasting(time.Minute, "Raised", "Cleared")

		// The sink is unreachable until after the outage.
		w.answers(func(attempt) error { return errors.New("no route") })
		w.outage.Store(lost)
		lasting(time.Hour, "Raised", "Cleared")
		w.outage.Store(nil)
		lasting(time.Minute, "Raised", "Cleared")
		w.answers(nil)
		lasting(time.Minute, "Raised", "Cleared", "Raised", "Cleared")
	})
}

func TestHeartbeat(t *testing.T) {
	inWorld(t, func(w *world) {
		w.change(func(txn *state.Txn) { txn.SetFeatures(entry.MaxLevel, 0) })
		w.put("alive", webhook("heartbeat"))
		w.put("other", webhook("all"))
		after := func(d time.Duration, want int, warnings ...string) {
			w.t.Helper()
			time.Sleep(d)
			if got := len(w.accepted("alive")) + len(w.tried("other")); got != want || !slices.Equal(w.warnings(), warnings) {
				w.t.Fatalf("%d heartbeats and warnings %v, want %d and %v", got, w.warnings(), want, warnings)
			}
		}
		after(150*time.Second, 3)
		w.outage.Store(new(warning.NoQuorum.With()))
		after(time.Hour, 3, "NotificationFailing")
		w.answers(func(attempt) error { return errors.New("no route") })
		w.outage.Store(nil)
		after(time.Hour, 3, "NotificationFailing")
		w.answers(nil)
		after(time.Minute+2*time.Millisecond, 4)
	})
}
