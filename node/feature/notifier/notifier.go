// Package notifier delivers events to the sinks of notifications, on the leader.
//
// The audit trail is the queue. Each notification has its own goroutine and its own position
// in the trail, so a dead sink delays no other, and a backlog takes no memory. The position
// is committed after a sink has accepted what lies before it. A new leader continues there,
// and may repeat the last second of messages.
//
// Without a quorum, the trail does not grow. Each voter then reports the outage itself. A
// notification that may no longer send gets one last message.
package notifier

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"fleet/node/cluster/audit"
	"fleet/node/feature/events"
	"fleet/node/feature/sinks"
	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// Host is the quorum member that the notifier runs on.
type Host interface {
	ID() fleet.NodeID
	Leader() fleet.NodeID
	OtherVoters() []fleet.NodeID
	Store() *state.Store
	Read(ctx context.Context) (*state.Store, error)
	Propose(ctx context.Context, body entry.Body) (raftfsm.Answer, error)
	Stamp() time.Time
	Trail() *audit.Store
	QuorumRPC() *rpc.Client
	Log(component string) *slog.Logger
}

// Config holds the notifier's dependencies.
type Config struct {
	OpenSecret func(name string, sealed []byte) ([]byte, error)

	// Visible returns a function that renders the events of a line that an owner may read.
	Visible func(store *state.Store, owner *fleet.Operator) func(line []byte) ([]events.Event, error)

	// ReadsOutput returns a function that reports whether an owner may read a command's output on a host.
	ReadsOutput func(store *state.Store, owner *fleet.Operator) func(*fleet.Command, fleet.NodeID) bool

	// PatchReport returns the report of a run, as far as an owner may read it.
	PatchReport func(ctx context.Context, owner *fleet.Operator, run string) (string, error)

	// Outage returns why nothing can be committed, as far as this voter knows, or nil.
	Outage func() *fleet.Warning

	NewSink          func(sinks.Config) (sinks.Sink, error)
	NewUploader      func(sinks.Config) (Uploader, error)
	NewInventorySync func(Uploader) InventorySync
}

// Uploader copies output, recordings and inventory to a bucket.
type Uploader interface {
	Output(ctx context.Context, id fleet.CommandID, host fleet.NodeID, prefix string) error
	Recording(ctx context.Context, r *fleet.AuditRecord) error
	Inventory(ctx context.Context, key string, lines []byte) error
	Close()
}

// Notifier delivers notifications while its host is the leader.
type Notifier struct {
	host Host
	cfg  Config
	log  *slog.Logger

	workers sync.Map // *worker by name, while this host leads
	tested  sync.Map // by name, the route.since of the last test that this host sent
}

// New returns a notifier.
func New(h Host, cfg Config) *Notifier { return &Notifier{host: h, cfg: cfg, log: h.Log("notifier")} }

// Lead keeps one worker running for each notification.
func (n *Notifier) Lead(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()

	// A notification that is deleted and created again gets a new worker.
	type identity struct {
		name    string
		created uint64
	}
	running := map[identity]context.CancelFunc{}
	for ctx.Err() == nil {
		store := n.host.Store()
		changed := store.WatchDefinitions()
		wanted := map[identity]bool{}
		for _, d := range store.Deliveries() {
			id := identity{d.Name, d.Created}
			wanted[id] = true
			if running[id] != nil {
				continue
			}

			working, stop := context.WithCancel(ctx) //nolint:gosec // stop is called below, or ctx ends
			w := newWorker(n, d)
			running[id] = stop
			n.workers.Store(d.Name, w)
			wg.Go(func() {
				defer n.workers.CompareAndDelete(id.name, w)
				w.run(working)
			})
		}

		for id, stop := range running {
			if !wanted[id] {
				stop()
				delete(running, id)
			}
		}

		select {
		case <-ctx.Done():
		case <-changed:
		case <-store.Abandoned():
		}
	}
}
