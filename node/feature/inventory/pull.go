package inventory

// A host's report is a signed list of parts, one for each inventory type. A part has only the digest
// of its rows. The rows themselves are called its content, and are transferred separately, because
// most contents are unchanged since the last report, or are the same on many hosts.
//
// A voter therefore first asks for the report, and then for the contents that it lacks. A response
// has a size limit, so that can take several rounds. Every response includes the newest report.

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/sleep"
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

const (
	pullers   = 8                     // concurrent fetches
	fetchPoll = 10 * time.Millisecond // how often AwaitAnnounced checks
)

// Puller runs on quorum members, and fetches a host's inventory when its heartbeat announces a
// new report.
type Puller struct {
	host  Quorum
	index Index
	kick  chan struct{} // wakes one worker

	mu       sync.Mutex            // guards what follows
	wanted   map[fleet.NodeID]bool // hosts that have announced a new report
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

// AwaitAnnounced returns once the hosts that have announced a report by now have been fetched from,
// successfully or not, or ctx is done.
func (p *Puller) AwaitAnnounced(ctx context.Context) {
	p.mu.Lock()
	hosts := slices.AppendSeq(slices.Collect(maps.Keys(p.wanted)), maps.Keys(p.inFlight))
	p.mu.Unlock()

	for _, node := range hosts {
		for p.isPending(node) {
			if !sleep.For(ctx, fetchPoll) {
				return
			}
		}
	}
}

// isPending reports whether a fetch from a host is scheduled or in progress.
func (p *Puller) isPending(node fleet.NodeID) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.wanted[node] || p.inFlight[node]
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

		for node := p.claimNext(); node != "" && ctx.Err() == nil; node = p.claimNext() {
			const collectFirst = false // the host already has a new report
			if _, err := p.Pull(ctx, node, collectFirst); err != nil && ctx.Err() == nil {
				p.host.Log("inventory").Info("failed to fetch a host's inventory; retrying after its next heartbeat", "node", node, "err", err)
			}
			p.release(node)
		}
	}
}

// claimNext returns a wanted host that no other worker is fetching from, or "" if there is none.
func (p *Puller) claimNext() fleet.NodeID {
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

// release ends a worker's claim on a host.
func (p *Puller) release(node fleet.NodeID) {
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
		missing, err := p.storeIfComplete(ctx, list, contents)
		if len(missing) == 0 {
			return list, err
		}

		// An honest host sends at least one part in each round, unless its report has just changed.
		if round == maxParts {
			return nil, fleet.Errorf(fleet.Invalid, "%s did not send its whole inventory in %d responses", row.Name, round)
		}

		list, err = p.fetchContents(ctx, row, list, missing, contents)
		if err != nil {
			return nil, err
		}
	}
}

// storeIfComplete stores a report, unless some of its contents are neither in contents nor in the
// index. In that case it returns their digests, and no error.
func (p *Puller) storeIfComplete(ctx context.Context, list *Signed, contents map[fleet.Digest][]byte) ([]fleet.Digest, error) {
	if missing := Missing(list, contents, p.index.Has); len(missing) > 0 {
		return missing, nil
	}
	err := p.index.Take(ctx, list, contents)
	if err == nil {
		return nil, nil
	}

	// The index deletes a content once no report uses it. If another host's new report has just
	// caused that, the content is missing after all, and can be fetched. Other errors are final.
	if missing := Missing(list, contents, p.index.Has); len(missing) > 0 {
		return missing, nil
	}
	return nil, err
}

// fetchContents requests the missing contents of list once, and adds those that arrive to contents.
// It returns the host's newest report, which may no longer be list. It fails if there is no progress.
func (p *Puller) fetchContents(
	ctx context.Context, node *fleet.Node, list *Signed, missing []fleet.Digest, contents map[fleet.Digest][]byte,
) (*Signed, error) {
	newest, packed, err := p.ask(ctx, node, &rpc.InventoryRequest{Contents: missing})
	if err != nil {
		return nil, err
	}

	before := len(contents)
	for _, b := range packed {
		contents[fleet.Sum(b)] = b
	}
	dropUnlisted(contents, newest)

	if len(contents) == before && newest.Digest == list.Digest {
		return nil, fleet.Errorf(fleet.Invalid, "%s did not send the data that its inventory report lists", node.Name)
	}
	return newest, nil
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
		_, fetched := have[part.Digest]
		hasContent := !part.Digest.IsZero() // a failed or unsupported collector may have none
		if hasContent && !fetched && !stored(part.Digest) {
			all = append(all, part.Digest)
		}
	}
	return all
}
