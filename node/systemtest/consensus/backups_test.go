package consensus

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"filippo.io/age"

	"fleet/node/api/client"
	"fleet/node/cluster/backup"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/sim"
	"fleet/node/spec/warning"
)

// vault holds the backups of a simulation's voters. As on real hosts, each voter has its own
// directory for the configured path.
type vault struct {
	*sim.Fleet
	c   *client.Client
	key *age.X25519Identity
}

// describe returns the API view of the only schedule.
func (v *vault) describe() fleet.BackupScheduleView {
	v.T.Helper()
	var all fleet.DescribeBackupSchedulesResult
	if err := v.c.Call(v.T.Context(), "DescribeBackupSchedules", fleet.DescribeBackupSchedulesRequest{}, &all); err != nil {
		v.T.Fatal(err)
	}
	if len(all.Schedules) != 1 {
		v.T.Fatalf("schedules: %+v", all.Schedules)
	}
	return all.Schedules[0]
}

// good reads every backup in a directory, grouped by voter name.
func (v *vault) good(dir string) map[string][]*backup.Backup {
	v.T.Helper()
	paths, err := filepath.Glob(filepath.Join(dir, "*"))
	if err != nil {
		v.T.Fatal(err)
	}
	all := map[string][]*backup.Backup{}
	for _, path := range paths {
		f, err := os.Open(path)
		if err != nil {
			v.T.Fatal(err)
		}
		b, err := backup.Read(f, v.key)
		if err != nil || !b.SignerKnown() {
			v.T.Fatalf("%s: %v", path, err)
		}
		if err := f.Close(); err != nil {
			v.T.Fatal(err)
		}
		name := b.State().Node(b.Voter()).Name
		all[name] = append(all[name], b)
	}
	return all
}

// TestScheduledBackups checks that, across leader changes, each running voter has the latest
// backup and that it includes earlier commits. Longer schedules and full disks are tested in
// node/cluster/backup.
func TestScheduledBackups(t *testing.T) {
	testcheck.Longest(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 3, 0)
		defer f.StopAll()
		key, err := age.GenerateX25519Identity()
		if err != nil {
			t.Fatal(err)
		}
		v := &vault{Fleet: f, c: f.Client(), key: key}
		defer v.c.Close()
		dir := filepath.Join(t.TempDir(), "backups")
		req := fleet.ScheduleBackupRequest{Name: "often", Schedule: "rate(5 minutes)", Directory: dir, Keep: 4, Recipients: []string{key.Recipient().String()}}
		if err := v.c.Call(t.Context(), "ScheduleBackup", req, nil); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		var status fleet.GetStatusResult
		if err := v.c.Call(t.Context(), "GetStatus", fleet.GetStatusRequest{}, &status); err != nil {
			t.Fatal(err)
		}
		if !slices.ContainsFunc(status.Warnings, func(w fleet.Warning) bool {
			return w.Code == warning.BackupFailed.Code && strings.Count(w.Message, ", ") == 2
		}) {
			t.Errorf("no voter has the directory: %+v", status.Warnings)
		}
		for _, voter := range v.describe().Voters {
			if !strings.Contains(voter.Problem, "there is no directory "+dir) || voter.Remedy == "" || voter.Last != 0 {
				t.Errorf("no voter has the directory: %+v", voter)
			}
		}
		if err := os.Mkdir(dir, 0o700); err != nil {
			t.Fatal(err)
		}
		for round := range 5 {
			if err := v.c.Call(t.Context(), "PutTarget", fleet.PutTargetRequest{Name: fleet.TargetName(fmt.Sprint("t", round)), NodeSet: "n1"}, nil); err != nil {
				t.Fatal(err)
			}
			leader := f.AwaitLeader()
			f.Crash(leader)
			time.Sleep(3 * time.Minute) // sometimes long enough to miss a backup
			f.Start(leader)
			f.AwaitReady(leader)
			time.Sleep(4 * time.Minute)
			for _, voter := range v.describe().Voters {
				if age := time.Since(time.Unix(0, voter.Last.Nanos())); age > 6*time.Minute+time.Second || voter.Problem != "" {
					t.Errorf("round %d: the newest is %s old: %+v", round, age, voter)
				}
			}
		}
		good := v.good(dir)
		for name := range f.Hosts {
			all := good[name]
			if len(all) != 4 {
				t.Errorf("%s keeps %d", name, len(all))
			} else if all[3].State().SavedTarget("t3") == nil {
				t.Errorf("the newest of %s lacks what was decided before it", name)
			}
		}
	})
}
