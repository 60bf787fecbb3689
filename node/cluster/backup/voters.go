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
func (k *Keeper) Answer(s *rpc.Server) {
	rpc.MethodBackups.Handle(s, func(context.Context, identity.Peer, *rpc.Empty) (*rpc.BackupsResponse, error) { return k.said(), nil })
}

func (k *Keeper) said() *rpc.BackupsResponse {
	resp := &rpc.BackupsResponse{}
	for _, kept := range k.Kept() {
		row := rpc.BackupRow{Schedule: kept.Schedule, Size: kept.Size}
		if !kept.Last.IsZero() {
			row.Last, row.File = kept.Last.Unix(), filepath.Base(kept.File)
		}
		if kept.Err != nil {
			row.Problem, row.Remedy = rpc.Printable(kept.Err.Error()), rpc.Printable(fleet.HintOf(kept.Err))
		}
		resp.Rows = append(resp.Rows, row)
	}
	return resp
}

// VoterStatuses returns each voter's backup status, omitting voters that do not respond.
func (k *Keeper) OfVoters(ctx context.Context) map[fleet.NodeID]*rpc.BackupsResponse {
	ctx, cancel := context.WithTimeout(ctx, votersTime)
	defer cancel()
	all := map[fleet.NodeID]*rpc.BackupsResponse{k.cfg.Self: k.said()}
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
