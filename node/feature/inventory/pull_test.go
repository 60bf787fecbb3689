package inventory

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/node/peer/rpc/rpctest"
	"fleet/node/spec/inventoryspec"
	"fleet/raftfsm/state"
)

// forgetful is a voter that has every content until it is asked to store a report.
type forgetful struct {
	*fakeHost
	store  *state.Store
	client *rpc.Client
	takes  int
}

func (f *forgetful) Store() *state.Store           { return f.store }
func (f *forgetful) QuorumRPC() *rpc.Client        { return f.client }
func (*forgetful) Holds(fleet.NodeID) fleet.Digest { return fleet.Digest{} }
func (f *forgetful) Has(fleet.Digest) bool         { return f.takes == 0 }
func (f *forgetful) Take(_ context.Context, list *Signed, contents map[fleet.Digest][]byte) error {
	if f.takes++; len(Missing(list, contents, f.Has)) > 0 {
		return errors.New("a content was deleted")
	}
	return nil
}

// responder returns the one content that a host's report lists, and the contents that it sends for a request.
type responder func(*rpc.InventoryRequest) (listed []byte, sent [][]byte)

// pullFrom pulls the inventory of a host.
func pullFrom(t *testing.T, respond responder) (*forgetful, error) {
	voter := voterWithHost(t, respond)
	_, err := NewPuller(voter, voter).Pull(t.Context(), voter.ID(), false)
	return voter, err
}

// voterWithHost returns a voter that can reach one host, whose ID is voter.ID().
func voterWithHost(t *testing.T, respond responder) *forgetful {
	key, err := identity.GenerateKey()
	testcheck.NoError(t, err)
	h := &fakeHost{key: key}

	var net rpctest.Net
	net.Serve(t, h.ID(), func(s *rpc.Server) {
		rpc.MethodInventory.Handle(s, rpc.IgnorePeer(func(_ context.Context, req *rpc.InventoryRequest) (*rpc.InventoryResponse, error) {
			listed, sent := respond(req)
			part := inventoryspec.Part{Type: inventoryspec.ComponentType, Digest: fleet.Sum(listed), Size: uint32(len(listed)), Captured: 1}
			report := Report{Fleet: h.Fleet(), Node: h.ID(), Made: 1, Parts: []inventoryspec.Part{part}}
			return &rpc.InventoryResponse{Signed: report.Sign(key), Contents: sent}, nil
		}))
	})

	voter := &forgetful{fakeHost: h, store: state.New(), client: net.Client(t, identity.Peer{Role: fleet.RoleQuorum, Node: h.ID()})}
	tx := voter.store.Write()
	tx.PutNode(&fleet.Node{ID: h.ID(), Name: "web1", Key: key.Public()})
	tx.Commit()
	return voter
}

func TestAwaitAnnouncedWaitsForTheFetch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		content := []byte("new scan")
		voter := voterWithHost(t, func(*rpc.InventoryRequest) ([]byte, [][]byte) {
			time.Sleep(time.Second)
			return content, [][]byte{content}
		})
		puller := NewPuller(voter, voter)
		go func() { testcheck.NoError(t, puller.Run(t.Context())) }()

		puller.ObserveDigest(voter.ID(), new(fleet.Sum(content)))
		puller.AwaitAnnounced(t.Context())

		if voter.takes == 0 {
			t.Error("the report is not stored yet")
		}
	})
}

func TestPullFetchesContentThatWasJustDeleted(t *testing.T) {
	content := []byte("shared")
	voter, err := pullFrom(t, func(req *rpc.InventoryRequest) ([]byte, [][]byte) {
		return content, [][]byte{content}[:len(req.Contents)]
	})
	if err != nil || voter.takes != 2 {
		t.Errorf("got %v after %d attempts", err, voter.takes)
	}
}

func TestPullIsBounded(t *testing.T) {
	for _, test := range []struct {
		name         string
		newReports   bool
		wantRequests int32
	}{
		{"unlisted contents", false, 2},
		{"a new report every time", true, 1 + maxParts},
	} {
		var requests atomic.Int32
		_, err := pullFrom(t, func(*rpc.InventoryRequest) ([]byte, [][]byte) {
			n := min(requests.Add(1), 2*maxParts) // so that a failing test ends
			listed := []byte("listed")
			if test.newReports {
				listed = fmt.Append(listed, n)
			}
			return listed, [][]byte{fmt.Append(nil, "junk", n)}
		})
		if fleet.KindOf(err) != fleet.Invalid || requests.Load() != test.wantRequests {
			t.Errorf("%s: got %v after %d requests, want %d", test.name, err, requests.Load(), test.wantRequests)
		}
	}
}
