package quorum

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"
)

// After a store failure, Raft is shut down while calls are still arriving. It queues some of them
// and never answers.
func TestDroppedCallsEndAtClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		leader := newCluster(t, 3).leader()
		q := leader.q
		q.stopOnStoreError(errors.New("input/output error"))

		// Raft queues or rejects each call at random.
		for range 50 {
			if err := q.confirm(); !errors.Is(err, raft.ErrRaftShutdown) {
				t.Fatalf("confirm after a store failure: %v, want %v", err, raft.ErrRaftShutdown)
			}
		}
		synctest.Wait()
		if q.calls.inside == 0 {
			t.Fatal("Raft dropped no call")
		}

		if err := q.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if q.calls.inside != 0 {
			t.Errorf("%d calls are still waiting after Close", q.calls.inside)
		}
	})
}
