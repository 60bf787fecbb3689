package outputcopy

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/node/peer/rpc/rpctest"
	"fleet/node/system/blob"
)

// voter is a minimal fake host with a Replicator.
type voter struct {
	t     *testing.T
	id    fleet.NodeID
	all   *[3]*voter
	rpc   *rpc.Client
	blobs *blob.Store
	stop  func()
	calls atomic.Int64 // to other voters
	*Replicator
}

func (v *voter) ID() fleet.NodeID                { return v.id }
func (v *voter) Name() string                    { return string(v.id) }
func (v *voter) NameOf(node fleet.NodeID) string { return string(node) }
func (v *voter) TrustChanged() <-chan struct{}   { return nil }
func (v *voter) Blobs() *blob.Store              { return v.blobs }
func (v *voter) Now() time.Time                  { return time.Now() }
func (v *voter) Log(string) *slog.Logger         { return slog.New(slog.DiscardHandler) }

func (v *voter) QuorumRPC() *rpc.Client {
	v.calls.Add(1)
	return v.rpc
}

func (v *voter) Voters() (ids []fleet.NodeID) {
	for _, other := range v.all {
		ids = append(ids, other.id)
	}
	return ids
}

func (v *voter) OtherVoters() []fleet.NodeID {
	return slices.DeleteFunc(v.Voters(), func(id fleet.NodeID) bool { return id == v.id })
}

// voters returns three voters. room is the output capacity of the second and third.
func voters(t *testing.T, room int64) *[3]*voter {
	net, all := &rpctest.Net{}, &[3]*voter{}
	for i := range all {
		v := &voter{t: t, id: fleet.NodeID(fmt.Sprintf("mi-%017d", i+1)), all: all}
		v.rpc = net.Client(t, identity.Peer{Role: fleet.RoleQuorum, Node: v.id})
		if i == 0 {
			v.blobs = open(t, 1<<30)
		} else {
			v.blobs = open(t, room)
		}
		v.Replicator = New(v)
		v.stop = net.Serve(t, v.id, v.Answer)
		all[i] = v
	}
	return all
}

func open(t *testing.T, room int64) *blob.Store {
	t.Helper()
	s, err := blob.Open(t.TempDir(), room)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	return s
}

// output puts a blob of n bytes into a voter's store.
func (v *voter) output(n int, seed byte) fleet.Digest {
	v.t.Helper()
	ref, err := v.blobs.Put(bytes.Repeat([]byte{seed}, n))
	if err != nil {
		v.t.Fatal(err)
	}
	return ref.Digest
}

// holders returns the voters that have a blob.
func (v *voter) holders(d fleet.Digest) (ids []fleet.NodeID) {
	for _, other := range v.all {
		if other.blobs.Has(d) {
			ids = append(ids, other.id)
		}
	}
	return ids
}

// runs runs the Replicator until the test ends.
func (v *voter) runs() {
	ctx, cancel := context.WithCancel(v.t.Context())
	done := make(chan error, 1)
	go func() { done <- v.Run(ctx) }()
	v.t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			v.t.Errorf("Run: %v", err)
		}
	})
}

// Concurrent uploads are all copied, even when only one other voter is reachable.
func TestManyOutputsAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := voters(t, 1<<30)
		all[2].stop()
		var wg sync.WaitGroup
		for i := range byte(64) {
			d := all[0].output(2000, i)
			wg.Go(func() {
				all[0].CopyBlob(t.Context(), d)
				if !all[1].blobs.Has(d) {
					t.Errorf("output %d is on one voter", i)
				}
			})
		}
		wg.Wait()
	})
}

// Neither a host that disconnects during a copy nor an oversized output prevents other copies.
func TestFailedCopyDoesNotAffectOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := voters(t, 400_000)[0]
		var all []fleet.Digest
		copied := func(after string) {
			t.Helper()
			d := v.output(1000, byte(len(all)))
			v.CopyBlob(t.Context(), d)
			all = append(all, d)
			for i, d := range all {
				if len(v.holders(d)) < 2 {
					t.Errorf("after %s, output %d is on %v", after, i, v.holders(d))
				}
			}
		}
		copied("nothing")
		gone, leave := context.WithCancel(t.Context())
		leave()
		v.CopyBlob(gone, v.output(1000, 100))
		copied("a host that went away")
		v.CopyBlob(t.Context(), v.output(1_000_000, 101))
		copied("an output that is too large")
	})
}

// The sweep continues past an output that no other voter has space for.
func TestSweepSkipsOversizedOutput(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := voters(t, 400_000)[0]
		v.output(1_000_000, 100)
		var small []fleet.Digest
		for i := range byte(20) {
			small = append(small, v.output(1000, i))
		}
		if err := v.copyUnreplicated(t.Context()); err != nil {
			t.Fatal(err)
		}
		for i, d := range small {
			if len(v.holders(d)) != 2 {
				t.Errorf("output %d is on %v", i, v.holders(d))
			}
		}
	})
}

// Output held by only one voter is copied to another within sweepEvery.
func TestOutputsOfAReplacedVoter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := voters(t, 1<<30)[0]
		v.runs()
		time.Sleep(2 * sweepFirst)
		all := []fleet.Digest{v.output(36_000, 1), v.output(300, 2)}
		time.Sleep(sweepEvery + 2*sweepFirst)
		for _, d := range all {
			if holders := v.holders(d); len(holders) != 2 {
				t.Errorf("blob %s is on %v", d, holders)
			}
		}
	})
}

// When copies are slow, a result waits no longer for a slot than it would for unreachable
// voters, and its copy is made later.
func TestSlowCopiesAreDeferred(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := voters(t, 1<<30)[0]
		v.runs()
		for range maxConcurrentCopies {
			v.details.slots <- struct{}{}
		}
		d := v.output(1000, 1)
		began := time.Now()
		v.CopyDetails(t.Context(), [][]byte{bytes.Repeat([]byte{1}, 1000)})
		if took := time.Since(began); took > 2*detailsTimeout {
			t.Errorf("a result waited %s for its turn", took)
		}
		time.Sleep(2 * copyBackoff)
		if len(v.holders(d)) != 2 {
			t.Errorf("the copy was not made: it is on %v", v.holders(d))
		}
	})
}

// Deferred details are copied in one call, even if one of them was evicted meanwhile.
func TestDeferredDetailsShareCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := voters(t, 1<<30)[0]
		details := [][]byte{[]byte("evicted"), []byte("one"), []byte("two"), []byte("three")}
		kept := details[1:]
		testcheck.NoError(t, v.Keep(kept))
		v.details.backoffUntil.Store(time.Now().Add(copyBackoff).UnixNano())
		v.CopyDetails(t.Context(), details)

		v.retryPending(t.Context())

		if calls := v.calls.Load(); calls != 1 || len(v.pending) > 0 {
			t.Errorf("%d calls left %d copies pending, want 1 and 0", calls, len(v.pending))
		}
		for _, detail := range kept {
			if holders := v.holders(fleet.Sum(detail)); len(holders) != 2 {
				t.Errorf("%q is on %v", detail, holders)
			}
		}
	})
}

func TestPrefetch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := voters(t, 1<<30)
		leader, reader := all[0], all[1]
		wanted := []fleet.Digest{leader.output(100, 1), fleet.Sum([]byte("absent")), leader.output(100<<10, 2), leader.output(100, 3)}
		reader.Prefetch(t.Context(), leader.id, wanted)
		for i, want := range []bool{true, false, false, true} {
			if got := reader.blobs.Has(wanted[i]); got != want {
				t.Errorf("blob %d was fetched: %t", i, got)
			}
		}
	})
}
