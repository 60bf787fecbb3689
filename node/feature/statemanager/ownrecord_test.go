package statemanager

import (
	"testing"
	"time"
)

func TestOwnRecordNeedsKVoters(t *testing.T) {
	inWorld(t, func(w *world) {
		want := func(when string, scheduled bool, name string) {
			r, err := w.OwnRecord(w.t.Context(), scheduled)
			if (err != nil) != (name == "") || err == nil && r.Name != name {
				w.t.Errorf("%s: got %+v, %v; want %q", when, r, err, name)
			}
		}
		w.assign()
		renamed := listOf()
		renamed.Labels = 7
		w.serve(renamed, testVoters[0])
		want("one voter differs", false, "web0")
		w.serve(nil, testVoters[1])
		want("no agreement", false, "")
		want("a scheduled run", true, "web0")

		w.serve(renamed, testVoters...)
		w.ObserveDigest(testVoters[0], new(renamed.Digest()))
		time.Sleep(time.Minute)
		w.serve(nil, testVoters...)
		w.stop()
		w.start()
		want("after a change and a restart, without voters", true, "web7")
	})
}
