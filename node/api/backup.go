package api

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"fleet/node/api/client"
	"fleet/node/cluster/backup"
	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/raftfsm"
	"fleet/raftfsm/state"
)

// maxBackups limits concurrent backups on a host, because each one pins a possibly old version
// of the state in memory.
const maxBackups = 2

// createBackup streams a snapshot of the state, from which the client builds the backup. The
// client detects truncation by verifying the trailer, and also treats a broken connection as
// an error.
func createBackup(ctx context.Context, c *call, _ *fleet.CreateBackupRequest) error {
	level, err := c.clientLevel()
	if err != nil {
		return err
	}

	select {
	case c.backups <- struct{}{}:
		defer func() { <-c.backups }()
	default:
		return fleet.Errorf(fleet.Throttled, "this host is already writing %d backups", maxBackups).
			WithHint("try again when they finish")
	}

	c.w.Header().Set("Content-Type", "application/octet-stream")
	return c.cfg.Control.WriteState(ctx, c.stale, level, deadlineWriter{c})
}

// clientLevel returns the highest feature level that the client can read. Release 0.2.0 does
// not send the header.
func (c *call) clientLevel() (uint32, error) {
	text := cmp.Or(c.header.Get(client.LevelHeader), "0")
	level, err := strconv.ParseUint(text, 10, 32)
	if err != nil {
		return 0, fleet.Errorf(fleet.Invalid, "%s: %.20q is not a number", client.LevelHeader, text)
	}
	return max(uint32(level), raftfsm.EnvelopeLevel), nil
}

// describeBackupSchedules lists the schedules, with each one's next run and its status on each voter.
func describeBackupSchedules(ctx context.Context, c *call, store *state.Store,
	_ *fleet.DescribeBackupSchedulesRequest) (*fleet.DescribeBackupSchedulesResult, error) {
	return &fleet.DescribeBackupSchedulesResult{Schedules: c.backupSchedules(ctx, store)}, nil
}

func (c *call) backupSchedules(ctx context.Context, store *state.Store) []fleet.BackupScheduleView {
	all := store.BackupSchedules()
	views := make([]fleet.BackupScheduleView, 0, len(all))
	if len(all) == 0 {
		return views
	}

	responses := c.cfg.Backups(ctx)
	for _, s := range all {
		v := fleet.BackupScheduleOf(s)
		if when, _, err := backup.ParseSchedule(s); err == nil { // otherwise each voter reports the parse error
			if next := when.Next(c.cfg.Now()); !next.IsZero() {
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
	v := fleet.VoterBackup{InstanceId: voter, Name: nameOf(store, voter)}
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
