package statemanager

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"fleet/node/spec/association"
)

func recordedBy(names ...string) *association.List {
	time.Sleep(time.Second)
	l := listOf()
	for _, name := range names {
		l.Recordings = append(l.Recordings, association.Recording{Name: name, Version: 1, Auditors: []string{"age1mupxlej3jzc8eafj0plzefwn0y97gll2fr3yvjn0vcqqnur965sq04xr8u"}})
	}
	return l
}

// The host has the policy "held", and gets no heartbeat reply before the session.
func TestConfirmRecordingPolicies(t *testing.T) {
	for answers, want := range map[[3]string]string{
		{"same", "same", "same"}:    "[held:1]",
		{"more", "more", "down"}:    "[held:1 new:1]",
		{"down", "more", "more"}:    "[held:1 new:1]",
		{"same", "more", "more"}:    "[held:1 new:1]",
		{"none", "none", "same"}:    "[]",
		{"none", "same", "same"}:    "[held:1]",
		{"none", "down", "down"}:    "[held:1]",
		{"more", "same", "same"}:    "[held:1]",
		{"older", "older", "older"}: "[held:1]",
		{"down", "down", "down"}:    "[held:1]",
		{"more", "same", "down"}:    "refused",
	} {
		inWorld(t, func(w *world) {
			lists := map[string]*association.List{"older": recordedBy(), "same": recordedBy("held"), "more": recordedBy("held", "new"), "none": recordedBy()}
			w.serve(lists["same"], testVoters...)
			w.ObserveDigest(testVoters[0], new(lists["same"].Digest()))
			time.Sleep(time.Minute)
			w.stop()
			w.start()
			for i, answer := range answers {
				w.serve(lists[answer], testVoters[i])
			}
			var sessions sync.WaitGroup
			for range 20 { // more than a voter's limit of concurrent calls
				sessions.Go(func() {
					policies, err := w.ConfirmRecordingPolicies(w.t.Context())
					got := fmt.Sprint(policies)
					if err != nil {
						got = "refused"
					}
					if got != want {
						t.Errorf("%v: got %s, want %s", answers, got, want)
					}
				})
			}
			sessions.Wait()
			time.Sleep(time.Minute)
			if got := fmt.Sprint(w.RecordingPolicies()); got != want && (want != "refused" || got != "[held:1]") {
				t.Errorf("%v: adopted %s, want %s", answers, got, want)
			}
		})
	}
}
