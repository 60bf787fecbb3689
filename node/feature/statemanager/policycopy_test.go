package statemanager

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"fleet/node/lib/testcheck"
)

func (w *world) adoptPolicies(names ...string) {
	list := recordedBy(names...)
	w.serve(list, testVoters...)
	w.ObserveDigest(testVoters[0], new(list.Digest()))
	time.Sleep(time.Minute)
}

// restartWithout empties a file, and restarts the agent while no voter is reachable.
func (w *world) restartWithout(file string) {
	w.stop()
	testcheck.NoError(w.t, os.WriteFile(filepath.Join(w.files.dir, file), nil, 0o600))
	w.serve(nil, testVoters...)
	w.start()
}

func (w *world) expectPolicies(when, want string) {
	w.t.Helper()
	if got := fmt.Sprint(w.RecordingPolicies()); got != want {
		w.t.Errorf("%s: got %s, want %s", when, got, want)
	}
}

func TestRecordingPoliciesOutliveTheList(t *testing.T) {
	inWorld(t, func(w *world) {
		w.adoptPolicies("first")
		w.restartWithout(listFile)
		w.expectPolicies("list lost", "[first:1]")

		w.adoptPolicies("second")
		w.restartWithout(policyFile)
		w.restartWithout(listFile)
		w.expectPolicies("copy lost, then list lost", "[second:1]")

		w.adoptPolicies()
		w.restartWithout(listFile)
		w.expectPolicies("policy removed, then list lost", "[]")
	})
}
