package inventorydb

import (
	"context"
	"errors"
	"time"

	"fleet/node/feature/inventory"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
)

// Hosts send their reports to the leader and one other voter. The remaining quorum members
// replicate from the leader, so that each can answer queries.
//
// A report is a signed list of digests. The rows that each digest names, its "content", are stored
// separately, because hosts share them. One RPC serves four kinds of requests:
//
//   - Reports are numbered as they arrive. A follower long-polls for those after its position.
//   - For each new report, it requests the contents that it lacks.
//   - Before a query, it asks for the newest number; see copywait.go.
//   - Once a day, it asks whether the leader has history from before its own, and fetches it in chunks.

const (
	copyWait  = time.Minute     // long-poll timeout
	copyPause = 5 * time.Second // delay after a failure, or while there is no leader
	copyList  = 200             // maximum reports per response
)

// Answer serves this host's stored reports to other quorum members.
func (d *DB) Answer(s *rpc.Server) {
	rpc.MethodInventories.Handle(s, d.handleInventories)
}

// handleInventories returns a chunk of the history, some contents, or the next reports.
func (d *DB) handleInventories(ctx context.Context, _ identity.Peer, req *rpc.InventoriesRequest) (*rpc.InventoriesResponse, error) {
	resp := &rpc.InventoriesResponse{Boot: d.boot, Last: req.After}
	// The caller's position is only valid for the process that issued it.
	if req.Boot != d.boot {
		resp.Last = 0
	}

	switch {
	case req.Newest:
		return resp, d.addNewest(ctx, resp)
	case req.Before != 0:
		return resp, d.withOpenIndex(ctx, func() error { return d.readCopyChunk(day(req.Before), req.Offset, resp) })
	case len(req.Contents) > 0:
		return resp, d.addContents(ctx, req.Contents, resp)
	default:
		return d.awaitReports(ctx, resp)
	}
}

// addNewest sets resp.Last to the number of the newest report, once those that were announced are stored.
func (d *DB) addNewest(ctx context.Context, resp *rpc.InventoriesResponse) error {
	d.awaitOwnFetches(ctx)

	if !d.exists() {
		return nil
	}
	return d.withOpenIndex(ctx, func() (err error) {
		resp.Last, err = d.reports.newest()
		return err
	})
}

// addContents adds those of the requested contents to resp that are stored and fit.
func (d *DB) addContents(ctx context.Context, digests []fleet.Digest, resp *rpc.InventoriesResponse) error {
	return d.withOpenIndex(ctx, func() error {
		room := rpc.MaxInventory
		for _, digest := range digests {
			if packed, err := d.reports.content(digest); err == nil && len(packed) <= room {
				resp.Contents = append(resp.Contents, packed)
				room -= len(packed)
			}
		}
		return nil
	})
}

// awaitReports fills resp with the reports after resp.Last. It waits up to copyWait for one.
func (d *DB) awaitReports(ctx context.Context, resp *rpc.InventoriesResponse) (*rpc.InventoriesResponse, error) {
	wait := time.NewTimer(copyWait)
	defer wait.Stop()
	for {
		// Watch before reading, so that a report that arrives in between is not missed.
		changed := d.watch()
		before := resp.Last
		if err := d.appendNewerReports(ctx, resp); err != nil {
			return resp, err
		}
		if resp.Last != before {
			return resp, nil
		}

		select {
		case <-changed:
		case <-wait.C:
			return resp, nil
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}

// appendNewerReports adds as many reports after resp.Last as fit, and advances resp.Last.
func (d *DB) appendNewerReports(ctx context.Context, resp *rpc.InventoriesResponse) error {
	if !d.exists() {
		return nil
	}
	return d.withOpenIndex(ctx, func() error {
		room := rpc.MaxInventory
		return d.reports.forEachAfter(resp.Last, copyList, func(n int64, node fleet.NodeID, raw []byte) {
			room -= len(raw)
			if room < 0 {
				return // this report and all later ones are left for the next request
			}

			resp.Last = n
			if d.host.Store().Node(node) != nil { // copyFrom would never get past a removed host
				resp.Lists = append(resp.Lists, raw)
			}
		})
	})
}

// replicate copies reports from the leader until ctx is done.
func (d *DB) replicate(ctx context.Context) {
	var source fleet.NodeID // the leader that position refers to
	var position rpc.InventoriesRequest
	var historyImported day

	for ctx.Err() == nil {
		leader := d.host.Leader()
		if leader != source {
			source = leader
			position = rpc.InventoriesRequest{}
		}
		if leader == "" || leader == d.host.ID() {
			d.copier.pause(ctx)
			continue
		}

		var historyErr error
		if today := dayOf(d.host.Stamp()); historyImported != today {
			historyErr = d.importLeaderHistory(ctx, leader)
			if historyErr == nil {
				historyImported = today
			}
		}

		// copyFrom is a long poll, so only a failure needs a pause.
		copyErr := d.copyFrom(ctx, leader, &position)
		if err := errors.Join(historyErr, copyErr); err != nil {
			d.host.Log("facts").Debug("failed to copy inventory from the leader", "from", leader, "err", err)
			d.copier.pause(ctx)
		}
	}
}

func (d *DB) callLeader(ctx context.Context, leader fleet.NodeID, req *rpc.InventoriesRequest) (*rpc.InventoriesResponse, error) {
	return rpc.MethodInventories.Call(ctx, d.host.QuorumRPC(), rpc.QuorumHost(leader), req)
}

// copyFrom stores the leader's next batch of reports. It advances position only if that succeeds.
func (d *DB) copyFrom(ctx context.Context, leader fleet.NodeID, position *rpc.InventoriesRequest) error {
	resp, err := d.callLeader(ctx, leader, position)
	if err != nil {
		return err
	}

	for _, raw := range resp.Lists {
		list, err := inventory.ParseReport(raw)
		if err != nil {
			return err
		}
		node := d.host.Store().Node(list.Node)
		if node == nil { // the next attempt fetches the report again
			return fleet.Errorf(fleet.Unavailable, "received inventory for %s, which is not in this host's Raft log yet", list.Node)
		}

		if d.upToDate(list) {
			continue
		}
		if err := list.Verify(d.host.Fleet(), node.Key); err != nil {
			return err
		}

		contents, err := d.fetchContents(ctx, leader, list)
		if err != nil {
			return err
		}
		if len(inventory.Missing(list, contents, d.Has)) > 0 {
			continue // the leader has replaced this report with a newer one, which is in a later batch
		}
		if err := d.Take(ctx, list, contents); err != nil {
			return err
		}
	}

	position.Boot, position.After = resp.Boot, resp.Last
	d.copier.position.Store(&copyPosition{boot: resp.Boot, last: resp.Last})
	return nil
}

// fetchContents downloads the parts of a report that this host lacks and the leader still has.
func (d *DB) fetchContents(ctx context.Context, leader fleet.NodeID, list *inventory.Signed) (map[fleet.Digest][]byte, error) {
	contents := map[fleet.Digest][]byte{}
	missing := inventory.Missing(list, contents, d.Has)
	for len(missing) > 0 {
		more, err := d.callLeader(ctx, leader, &rpc.InventoriesRequest{Contents: missing})
		if err != nil {
			return nil, err
		}
		for _, packed := range more.Contents {
			contents[fleet.Sum(packed)] = packed
		}

		still := inventory.Missing(list, contents, d.Has)
		if len(still) == len(missing) {
			break // the host has sent a newer report, which follows
		}
		missing = still
	}
	return contents, nil
}

// upToDate reports whether the stored report for list's host is at least as new as list. A
// stored report with a future timestamp does not count as newer.
func (d *DB) upToDate(list *inventory.Signed) bool {
	value, _ := d.held.Load(list.Node)
	stored, ok := value.(held)
	if !ok {
		return false
	}
	if stored.digest == list.Digest {
		return true
	}

	const clockSkew = time.Minute
	return stored.made > list.Made && stored.made < d.host.Stamp().Add(clockSkew).UnixNano()
}
