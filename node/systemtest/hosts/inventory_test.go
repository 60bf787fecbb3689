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
	"fleet/node/operator/query"
	"fleet/node/sim"
	"fleet/node/spec/inventoryspec"
)

// memoryIndex is an in-memory inventory index.
type memoryIndex struct {
	mu       sync.Mutex
	lists    map[fleet.NodeID]*inventory.Signed
	contents map[fleet.Digest][]byte
}

func newMemoryIndex() *memoryIndex {
	return &memoryIndex{lists: map[fleet.NodeID]*inventory.Signed{}, contents: map[fleet.Digest][]byte{}}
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

// writeRack writes a custom inventory file with one row.
func writeRack(t *testing.T, folder, name string) {
	text := `{"SchemaVersion": "1.0", "TypeName": "Custom:Rack", "Content": {"Name": "` + name + `"}}`
	testcheck.NoError(t, os.WriteFile(filepath.Join(folder, "rack.json"), []byte(text), 0o600))
}

// A voter fetches a host's inventory when a heartbeat announces a new digest, initially and
// after each change.
func TestInventoryComesToVoters(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		kept := newMemoryIndex()
		folder := t.TempDir()
		writeRack(t, folder, "B12")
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

		writeRack(t, folder, "C3")
		_, err := sim.QuorumPart[*inventory.Puller](f.Nodes["n1"].Voter()).Pull(t.Context(), host.ID(), true)
		testcheck.NoError(t, err)
		wants("C3", 0)

		writeRack(t, folder, "D14")
		wants("D14", 10*time.Second) // the host detects the change without a collection request
		f.StopAll()
	})
}

// slowIndex takes half a second to store a report, and announces the host when it begins.
type slowIndex struct {
	*memoryIndex
	storing chan fleet.NodeID
}

func (s slowIndex) Take(ctx context.Context, list *inventory.Signed, contents map[fleet.Digest][]byte) error {
	s.storing <- list.Node
	time.Sleep(500 * time.Millisecond)
	return s.memoryIndex.Take(ctx, list, contents)
}

func TestQueryWaitsForAnAnnouncedReport(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		index := slowIndex{newMemoryIndex(), make(chan fleet.NodeID, 100)}
		folder := t.TempDir()
		f := sim.NewWith(t, 1, 1, sim.Options{Configure: func(name string, cfg *node.Config) {
			if name == "n1" {
				cfg.Simulation.InventoryIndex = index
			} else {
				cfg.Inventory = folder
			}
		}})
		defer f.StopAll()
		c := f.Client()
		defer c.Close()

		// Let the first reports arrive.
		time.Sleep(10 * time.Second)
		for len(index.storing) > 0 {
			<-index.storing
		}

		writeRack(t, folder, "C3")
		host := <-index.storing
		_, err := query.Ask(t.Context(), c, fleet.QueryInventoryRequest{Query: "SELECT node FROM node"})
		testcheck.NoError(t, err)

		if got := index.rows(host, "Custom:Rack"); len(got) != 1 {
			t.Errorf("the voter has %q when the query returns, want the rack C3", got)
		}
	})
}
