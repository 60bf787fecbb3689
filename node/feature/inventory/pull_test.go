package inventory

import (
	"context"
	"errors"
	"testing"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/node/peer/rpc/rpctest"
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

func TestPullFetchesContentThatWasJustDeleted(t *testing.T) {
	key, err := identity.GenerateKey()
	testcheck.NoError(t, err)
	var net rpctest.Net
	h, content := &fakeHost{key: key}, []byte("shared")
	report := Report{Fleet: h.Fleet(), Node: h.ID(), Made: 1, Parts: []Part{{Type: ComponentType, Digest: fleet.Sum(content), Size: uint32(len(content)), Captured: 1}}}
	net.Serve(t, h.ID(), func(s *rpc.Server) {
		rpc.MethodInventory.Handle(s, rpc.IgnorePeer(func(_ context.Context, req *rpc.InventoryRequest) (*rpc.InventoryResponse, error) {
			return &rpc.InventoryResponse{Signed: report.Sign(key), Contents: [][]byte{content}[:len(req.Contents)]}, nil
		}))
	})
	voter := &forgetful{fakeHost: h, store: state.New(), client: net.Client(t, identity.Peer{Role: fleet.RoleQuorum, Node: h.ID()})}
	tx := voter.store.Write()
	tx.PutNode(&fleet.Node{ID: h.ID(), Name: "web1", Key: key.Public()})
	tx.Commit()
	if _, err := NewPuller(voter, voter).Pull(t.Context(), h.ID(), false); err != nil || voter.takes != 2 {
		t.Errorf("got %v after %d attempts", err, voter.takes)
	}
}
