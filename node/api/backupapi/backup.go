package backupapi

import (
	"context"
	"slices"
	"strings"
	"time"

	"fleet/node/api/apicall"
	"fleet/node/api/clusterview"
	"fleet/node/cluster/backup"
	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/raftfsm/state"
)

// MaxBackups limits concurrent backups on a host, because each one pins a possibly old version
// of the state in memory.
const MaxBackups = 2

// CreateBackup streams a snapshot of the state, from which the client builds the backup. The
// client detects truncation by verifying the trailer, and also treats a broken connection as
// an error. It then requests the stored files that it wants to include, one at a time.
func (h *Handlers) CreateBackup(ctx context.Context, c *apicall.Call, req *fleet.CreateBackupRequest) error {
	if *req != (fleet.CreateBackupRequest{}) {
		return h.sendStoredFile(ctx, c, req)
	}

	select {
	case h.BackupSlots <- struct{}{}:
		defer func() { <-h.BackupSlots }()
	default:
		return fleet.Errorf(fleet.Throttled, "this host is already writing %d backups", MaxBackups).
			WithHint("try again when they finish")
	}

	c.Writer.Header().Set("Content-Type", "application/octet-stream")
	return h.StateWriter.WriteState(ctx, c.Stale, c.StreamWriter())
}

// DescribeBackupSchedules lists the schedules, with each one's next run and its status on each voter.
func (h *Handlers) DescribeBackupSchedules(ctx context.Context, _ *apicall.Call, store *state.Store,
	_ *fleet.DescribeBackupSchedulesRequest) (*fleet.DescribeBackupSchedulesResult, error) {
	return &fleet.DescribeBackupSchedulesResult{Schedules: h.BackupSchedules(ctx, store)}, nil
}

// BackupSchedules describes all schedules. It checks no permission.
func (h *Handlers) BackupSchedules(ctx context.Context, store *state.Store) []fleet.BackupScheduleView {
	all := store.BackupSchedules()
	views := make([]fleet.BackupScheduleView, 0, len(all))
	if len(all) == 0 {
		return views
	}

	responses := h.Backups(ctx)
	for _, s := range all {
		v := fleet.BackupScheduleOf(s)
		if when, _, err := backup.ParseSchedule(s); err == nil { // otherwise each voter reports the parse error
			if next := when.Next(h.Now()); !next.IsZero() {
				v.Next = fleet.InstantOf(next.UnixNano())
			}
		}

		for _, voter := range store.Trust().Voters {
			v.Voters = append(v.Voters, voterBackup(store, s, voter.Node, responses[voter.Node]))
		}
		slices.SortFunc(v.Voters, func(a, b fleet.VoterBackup) int { return strings.Compare(a.Name, b.Name) })
		views = append(views, v)
	}
	return views
}

func voterBackup(store *state.Store, s *fleet.BackupSchedule, voter fleet.NodeID, resp *rpc.BackupsResponse) fleet.VoterBackup {
	v := fleet.VoterBackup{InstanceId: voter, Name: clusterview.HostName(store, voter)}
	if resp == nil {
		v.Problem = "the voter is unreachable"
		return v
	}
	i := slices.IndexFunc(resp.Rows, func(r rpc.BackupRow) bool { return r.Schedule == s.Name })
	if i < 0 {
		v.Problem = "the voter has not received the schedule yet"
		return v
	}

	row := resp.Rows[i]
	v.Problem, v.Remedy = row.Problem, row.Remedy
	if row.Last != 0 {
		v.Last = fleet.InstantOf(row.Last * int64(time.Second))
		v.Size = row.Size
		v.File = strings.TrimRight(s.Directory, `/\`) + separator(s.Directory) + row.File
	}
	return v
}

// separator infers the path separator from an absolute path on another host.
func separator(path string) string {
	if strings.HasPrefix(path, "/") {
		return "/"
	}
	return `\`
}
