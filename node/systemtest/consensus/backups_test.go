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
	v.CallWith(v.c, "DescribeBackupSchedules", fleet.DescribeBackupSchedulesRequest{}, &all)
	if len(all.Schedules) != 1 {
		v.T.Fatalf("got the schedules %+v, want one", all.Schedules)
	}
	return all.Schedules[0]
}

// good reads every backup in a directory, grouped by voter name.
func (v *vault) good(dir string) map[string][]*backup.Backup {
	v.T.Helper()
	paths, err := filepath.Glob(filepath.Join(dir, "*"))
	testcheck.NoError(v.T, err)

	all := map[string][]*backup.Backup{}
	for _, path := range paths {
		f, err := os.Open(path)
		testcheck.NoError(v.T, err)
		b, err := backup.Read(f, v.key)
		if err != nil {
			v.T.Fatalf("reading %s returned %v, want a backup", path, err)
		}
		if !b.SignerKnown() {
			v.T.Fatalf("%s has an unknown signer, want a voter", path)
		}
		testcheck.NoError(v.T, f.Close())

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
		testcheck.NoError(t, err)
		v := &vault{Fleet: f, c: f.Client(), key: key}
		defer v.c.Close()

		// Schedule backups into a directory that does not exist yet.
		dir := filepath.Join(t.TempDir(), "backups")
		req := fleet.ScheduleBackupRequest{
			Name: "often", Schedule: "rate(5 minutes)", Directory: dir, Keep: 4, Recipients: []string{key.Recipient().String()},
		}
		f.CallWith(v.c, "ScheduleBackup", req, nil)
		time.Sleep(time.Minute)

		// The directory is missing everywhere, so one warning lists all three voters.
		var status fleet.GetStatusResult
		f.CallWith(v.c, "GetStatus", fleet.GetStatusRequest{}, &status)
		listsThreeVoters := func(w fleet.Warning) bool {
			return w.Code == warning.BackupFailed.Code && strings.Count(w.Message, ", ") == 2
		}
		if !slices.ContainsFunc(status.Warnings, listsThreeVoters) {
			t.Errorf("the status warns of %+v, want %s with all three voters", status.Warnings, warning.BackupFailed.Code)
		}
		for _, voter := range v.describe().Voters {
			if !strings.Contains(voter.Problem, "there is no directory "+dir) || voter.Remedy == "" || voter.Last != 0 {
				t.Errorf("a voter reports %+v, want no backup, the missing directory and a remedy", voter)
			}
		}

		// With the directory in place, each round commits a change and restarts the leader.
		testcheck.NoError(t, os.Mkdir(dir, 0o700))
		for round := range 5 {
			f.CallWith(v.c, "PutTarget", fleet.PutTargetRequest{Name: fleet.TargetName(fmt.Sprint("t", round)), NodeSet: "n1"}, nil)
			leader := f.AwaitLeader()
			f.Crash(leader)
			time.Sleep(3 * time.Minute) // sometimes long enough to miss a backup
			f.Start(leader)
			f.AwaitReady(leader)
			time.Sleep(4 * time.Minute)

			for _, voter := range v.describe().Voters {
				const oldest = 6*time.Minute + time.Second
				if age := time.Since(sim.TimeOf(voter.Last)); age > oldest || voter.Problem != "" {
					t.Errorf("round %d: the newest backup of %+v is %s old, want at most %s and no problem", round, voter, age, oldest)
				}
			}
		}

		good := v.good(dir)
		for name := range f.Hosts {
			all := good[name]
			if len(all) != 4 {
				t.Errorf("%s keeps %d backups, want 4", name, len(all))
			} else if all[3].State().SavedTarget("t3") == nil {
				t.Errorf("the newest backup of %s lacks the target t3, want all that was committed before it", name)
			}
		}
	})
}
