package snapshots

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"fleet/raftfsm/state"
)

func TestSharedReadsAreFewAndCurrent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var writes atomic.Uint64
		reads := newSharedReads(func(context.Context) (*state.Store, error) {
			store := state.New()
			txn := store.Write()
			txn.PutAudit(state.Audit{Seq: writes.Load()})
			txn.Commit()
			time.Sleep(15 * time.Millisecond) // the next write arrives during the read
			return store, nil
		})

		const seconds = 10
		var hosts sync.WaitGroup
		for range 100 * seconds {
			written := writes.Add(1)
			hosts.Go(func() {
				if store, err := reads.current(t.Context()); err != nil || store.Audit().Seq < written {
					t.Errorf("a read missed write %d (error: %v)", written, err)
				}
			})
			time.Sleep(10 * time.Millisecond)
		}
		hosts.Wait()

		if got := reads.begun.Load(); got > readBurst+readsPerSecond*(seconds+1) {
			t.Errorf("%d reads in %d seconds", got, seconds)
		}
	})
}
