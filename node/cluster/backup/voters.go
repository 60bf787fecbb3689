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
func (s *Scheduler) Answer(server *rpc.Server) {
	rpc.MethodBackups.Handle(server, func(context.Context, identity.Peer, *rpc.Empty) (*rpc.BackupsResponse, error) {
		return s.statusResponse(), nil
	})
}

func (s *Scheduler) statusResponse() *rpc.BackupsResponse {
	resp := &rpc.BackupsResponse{}
	for _, status := range s.Statuses() {
		row := rpc.BackupRow{Schedule: status.Schedule, Size: status.Size}
		if !status.Last.IsZero() {
			row.Last = status.Last.Unix()
			row.File = filepath.Base(status.File)
		}
		if status.Err != nil {
			row.Problem = rpc.Printable(status.Err.Error())
			row.Remedy = rpc.Printable(fleet.HintOf(status.Err))
		}
		resp.Rows = append(resp.Rows, row)
	}
	return resp
}

// VoterStatuses returns each voter's backup status, omitting voters that do not respond.
func (s *Scheduler) VoterStatuses(ctx context.Context) map[fleet.NodeID]*rpc.BackupsResponse {
	ctx, cancel := context.WithTimeout(ctx, votersTime)
	defer cancel()

	all := map[fleet.NodeID]*rpc.BackupsResponse{s.cfg.Self: s.statusResponse()}
	var mu sync.Mutex // guards all
	var wg sync.WaitGroup
	for _, id := range s.cfg.Others() {
		wg.Go(func() {
			resp, err := rpc.MethodBackups.Call(ctx, s.cfg.RPC, rpc.QuorumHost(id), &rpc.Empty{})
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
