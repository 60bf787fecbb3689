package hosts

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node"
	"fleet/node/feature/inventory"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/sim"
	"fleet/node/spec/inventoryspec"
)

// memoryIndex is an in-memory inventory index.
type memoryIndex struct {
	mu       sync.Mutex
	lists    map[fleet.NodeID]*inventory.Signed
	contents map[fleet.Digest][]byte
}

func (s *memoryIndex) Holds(node fleet.NodeID) fleet.Digest {
	s.mu.Lock()
	defer s.mu.Unlock()
	if list := s.lists[node]; list != nil {
		return list.Digest
	}
	return fleet.Digest{}
}

func (s *memoryIndex) Has(content fleet.Digest) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.contents[content] != nil
}

func (s *memoryIndex) Take(_ context.Context, list *inventory.Signed, contents map[fleet.Digest][]byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lists[list.Node] = list
	for d, packed := range contents {
		s.contents[d] = packed
	}
	return nil
}

// rows returns the stored rows of one inventory type for a host.
func (s *memoryIndex) rows(node fleet.NodeID, typ string) [][]string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if list := s.lists[node]; list != nil {
		for _, p := range list.Parts {
			if c, err := inventoryspec.Unpack(s.contents[p.Digest]); p.Type == typ && err == nil {
				return c.Rows
			}
		}
	}
	return nil
}

// A voter fetches a host's inventory when a heartbeat announces a new digest, initially and
// after each change.
func TestInventoryComesToVoters(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		kept := &memoryIndex{lists: map[fleet.NodeID]*inventory.Signed{}, contents: map[fleet.Digest][]byte{}}
		folder := t.TempDir()
		setRack := func(name string) {
			text := `{"SchemaVersion": "1.0", "TypeName": "Custom:Rack", "Content": {"Name": "` + name + `"}}`
			testcheck.NoError(t, os.WriteFile(filepath.Join(folder, "rack.json"), []byte(text), 0o600))
		}
		setRack("B12")
		f := sim.NewWith(t, 1, 1, sim.Options{Configure: func(name string, cfg *node.Config) {
			if name == "n1" {
				cfg.Simulation.InventoryIndex = kept
			} else {
				cfg.Inventory = folder
			}
		}})
		host := f.Nodes["n2"]
		wants := func(name string, within time.Duration) {
			t.Helper()
			time.Sleep(within)
			synctest.Wait()
			if got := kept.rows(host.ID(), "Custom:Rack"); len(got) != 1 || !slices.Equal(got[0], []string{name}) {
				t.Errorf("the voter has %q of the host, want %s", got, name)
			}
		}

		wants("B12", 5*time.Second)

		setRack("C3")
		_, err := sim.QuorumPart[*inventory.Puller](f.Nodes["n1"].Voter()).Pull(t.Context(), host.ID(), true)
		testcheck.NoError(t, err)
		wants("C3", 0)

		setRack("D14")
		wants("D14", 10*time.Second) // the host detects the change without a collection request
		f.StopAll()
	})
}
