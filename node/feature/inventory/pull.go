package inventory

import (
	"context"
	"log/slog"
	"slices"
	"sync"

	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/node/spec/inventoryspec"
	"fleet/raftfsm/state"
)

// Index stores the reports of hosts. It must be safe for concurrent use. If two calls of Take
// race for one host, the later wins, and the host's next heartbeat corrects a stale result.
type Index interface {
	// Holds returns the digest of a host's stored report, or zero.
	Holds(node fleet.NodeID) fleet.Digest
	// Has reports whether the content with this digest is stored for any host.
	Has(content fleet.Digest) bool
	// Take stores a verified report, with those of its packed contents that are not stored yet.
	// Their digests are already checked. The report replaces the host's previous one, regardless
	// of timestamps.
	Take(ctx context.Context, list *Signed, contents map[fleet.Digest][]byte) error
}

// Quorum is the interface to the quorum member that a Puller runs on.
type Quorum interface {
	Fleet() fleet.ID
	Store() *state.Store
	QuorumRPC() *rpc.Client
	Log(component string) *slog.Logger
}

// pullers is the number of concurrent fetches.
const pullers = 8

// Puller runs on quorum members, and fetches a host's inventory when its heartbeat announces a
// new report.
type Puller struct {
	host  Quorum
	index Index
	kick  chan struct{}

	mu       sync.Mutex // guards what follows
	wanted   map[fleet.NodeID]bool
	inFlight map[fleet.NodeID]bool // hosts with a fetch in progress
}

// NewPuller returns a Puller that stores reports in index.
func NewPuller(h Quorum, index Index) *Puller {
	return &Puller{
		host:     h,
		index:    index,
		kick:     make(chan struct{}, pullers),
		wanted:   map[fleet.NodeID]bool{},
		inFlight: map[fleet.NodeID]bool{},
	}
}

// ObserveDigest schedules a fetch if the digest in an enrolled host's heartbeat is new, and
// reports whether it was.
func (p *Puller) ObserveDigest(node fleet.NodeID, digest *fleet.Digest) bool {
	if digest == nil || digest.IsZero() || *digest == p.index.Holds(node) {
		return false
	}

	p.mu.Lock()
	p.wanted[node] = true
	p.mu.Unlock()

	select {
	case p.kick <- struct{}{}:
	default: // all workers are already signaled
	}
	return true
}

// Run fetches until ctx ends.
func (p *Puller) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	for range pullers {
		wg.Go(func() { p.work(ctx) })
	}
	return nil
}

// work fetches the wanted inventories, one at a time, until ctx ends.
func (p *Puller) work(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-p.kick:
		}

		for node := p.next(); node != "" && ctx.Err() == nil; node = p.next() {
			if _, err := p.Pull(ctx, node, false); err != nil && ctx.Err() == nil {
				p.host.Log("inventory").Info("failed to fetch a host's inventory; retrying after its next heartbeat", "node", node, "err", err)
			}
			p.done(node)
		}
	}
}

func (p *Puller) next() fleet.NodeID {
	p.mu.Lock()
	defer p.mu.Unlock()
	for node := range p.wanted {
		if !p.inFlight[node] {
			delete(p.wanted, node)
			p.inFlight[node] = true
			return node
		}
	}
	return ""
}

func (p *Puller) done(node fleet.NodeID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.inFlight, node)
}

// Pull fetches and stores a host's report. With collect set, the host runs a full collection first.
func (p *Puller) Pull(ctx context.Context, node fleet.NodeID, collect bool) (*Signed, error) {
	row := p.host.Store().Node(node)
	if row == nil {
		return nil, fleet.Errorf(fleet.NotFound, "%s is not in this fleet", node)
	}

	list, _, err := p.ask(ctx, row, &rpc.InventoryRequest{Collect: collect})
	if err != nil {
		return nil, err
	}

	contents := map[fleet.Digest][]byte{}
	for round := 0; ; round++ {
		missing := Missing(list, contents, p.index.Has)
		if len(missing) == 0 {
			err := p.index.Take(ctx, list, contents)
			if err == nil {
				return list, nil
			}

			// Another host's report may just have replaced a shared content. If so, fetch it too.
			missing = Missing(list, contents, p.index.Has)
			if len(missing) == 0 {
				return list, err
			}
		}

		// An honest host sends at least one part in each round, unless its report has just changed.
		if round == maxParts {
			return nil, fleet.Errorf(fleet.Invalid, "%s did not send its whole inventory in %d responses", row.Name, round)
		}

		again, packed, err := p.ask(ctx, row, &rpc.InventoryRequest{Contents: missing})
		if err != nil {
			return nil, err
		}
		before := len(contents)
		for _, b := range packed {
			contents[fleet.Sum(b)] = b
		}
		dropUnlisted(contents, again)
		if len(contents) == before && again.Digest == list.Digest {
			return nil, fleet.Errorf(fleet.Invalid, "%s did not send the data that its inventory report lists", row.Name)
		}
		list = again // the host may have a newer report by now
	}
}

// ask returns a host's verified report, and the packed contents that it sent with it.
func (p *Puller) ask(ctx context.Context, node *fleet.Node, req *rpc.InventoryRequest) (*Signed, [][]byte, error) {
	resp, err := rpc.MethodInventory.Call(ctx, p.host.QuorumRPC(), rpc.Agent(node.ID), req)
	if err != nil {
		return nil, nil, err
	}
	if len(resp.Signed) == 0 {
		return nil, nil, fleet.Errorf(fleet.Unavailable, "%s has no inventory", node.Name)
	}

	list, err := ParseReport(resp.Signed)
	if err != nil {
		return nil, nil, err
	}
	if err := list.Verify(p.host.Fleet(), node.Key); err != nil {
		return nil, nil, err
	}
	return list, resp.Contents, nil
}

// dropUnlisted deletes the contents that cannot be a part of the report, so that a host cannot
// fill the voter's memory.
func dropUnlisted(contents map[fleet.Digest][]byte, list *Signed) {
	for digest, content := range contents {
		listed := slices.ContainsFunc(list.Parts, func(part inventoryspec.Part) bool { return part.Digest == digest })
		if !listed || len(content) > inventoryspec.MaxPacked {
			delete(contents, digest)
		}
	}
}

// Missing returns the digests of a report's contents that are neither in have nor stored.
func Missing(list *Signed, have map[fleet.Digest][]byte, stored func(fleet.Digest) bool) []fleet.Digest {
	var all []fleet.Digest
	for _, part := range list.Parts {
		if _, ok := have[part.Digest]; !ok && !part.Digest.IsZero() && !stored(part.Digest) {
			all = append(all, part.Digest)
		}
	}
	return all
}
