package backup

import (
	"context"
	"path/filepath"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
)

// votersTime is the timeout for fetching the other voters' backup status.
const votersTime = 3 * time.Second

// Answer registers the RPC handler that reports this voter's backup status.
func (k *Scheduler) Answer(s *rpc.Server) {
	rpc.MethodBackups.Handle(s, func(context.Context, identity.Peer, *rpc.Empty) (*rpc.BackupsResponse, error) {
		return k.statusResponse(), nil
	})
}

func (k *Scheduler) statusResponse() *rpc.BackupsResponse {
	resp := &rpc.BackupsResponse{}
	for _, status := range k.Statuses() {
		row := rpc.BackupRow{Schedule: status.Schedule, Size: status.Size}
		if !status.Last.IsZero() {
			row.Last, row.File = status.Last.Unix(), filepath.Base(status.File)
		}
		if status.Err != nil {
			row.Problem, row.Remedy = rpc.Printable(status.Err.Error()), rpc.Printable(fleet.HintOf(status.Err))
		}
		resp.Rows = append(resp.Rows, row)
	}
	return resp
}

// VoterStatuses returns each voter's backup status, omitting voters that do not respond.
func (k *Scheduler) VoterStatuses(ctx context.Context) map[fleet.NodeID]*rpc.BackupsResponse {
	ctx, cancel := context.WithTimeout(ctx, votersTime)
	defer cancel()
	all := map[fleet.NodeID]*rpc.BackupsResponse{k.cfg.Self: k.statusResponse()}
	var mu sync.Mutex // guards all
	var wg sync.WaitGroup
	for _, id := range k.cfg.Others() {
		wg.Go(func() {
			resp, err := rpc.MethodBackups.Call(ctx, k.cfg.RPC, rpc.QuorumHost(id), &rpc.Empty{})
			if err != nil {
				return // the caller reports missing voters
			}
			mu.Lock()
			defer mu.Unlock()
			all[id] = resp
		})
	}
	wg.Wait()
	return all
}
