package api

import (
	"context"
	"io"
	"testing"
	"time"

	"fleet/node/api/backupapi"
	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
	"fleet/raftfsm/state"
)

func TestCreateBackup(t *testing.T) {
	f := newFixture(t)
	f.stateWriter.set(func(c *fakeStateWriter) { c.state = []byte("all of it") })
	read := func(c *client.Client) (string, error) {
		r, err := c.State(t.Context())
		if err != nil {
			return "", err
		}
		defer r.Close() //nolint:errcheck // nothing is written
		b, err := io.ReadAll(r)
		return string(b), err
	}
	if got, err := read(f.client()); err != nil || got != "all of it" {
		t.Errorf("got %q, %v", got, err)
	}
	// Permission to run commands does not include permission to create backups.
	key := newKey(t)
	f.write(func(txn *state.Txn) {
		txn.PutOperator(&fleet.Operator{Name: "ci", Keys: []fleet.PublicKey{key.Public()}, May: []string{"SendCommand"}})
	})
	ci := func(cred *identity.Credential, _ *client.Options) { cred.Operator, cred.Key = "ci", key }
	if _, err := read(f.client(ci)); fleet.KindOf(err) != fleet.Denied {
		t.Errorf("got %v, want denied", err)
	}
	f.write(func(txn *state.Txn) {
		txn.PutOperator(&fleet.Operator{Name: "ci", Keys: []fleet.PublicKey{key.Public()}, May: []string{"CreateBackup"}})
	})
	if _, err := read(f.client(ci)); err != nil {
		t.Error(err)
	}
	// Without a quorum, a backup requires an explicit stale read.
	f.stateWriter.set(func(c *fakeStateWriter) { c.readErr = fleet.Errorf(fleet.NoQuorum, "no quorum") })
	if _, err := read(f.client()); fleet.KindOf(err) != fleet.NoQuorum {
		t.Errorf("got %v, want no quorum", err)
	}
	if _, err := read(f.client(func(_ *identity.Credential, o *client.Options) { o.Stale = true })); err != nil {
		t.Error(err)
	}
}

func TestConcurrentBackupsAreLimited(t *testing.T) {
	f := newFixture(t)
	hold := make(chan struct{})
	f.stateWriter.set(func(c *fakeStateWriter) { c.state, c.hold = make([]byte, 10), hold })
	results := make(chan error)
	for range backupapi.MaxBackups + 1 {
		c := f.client()
		go func() {
			r, err := c.State(t.Context())
			if err == nil {
				_, err = io.ReadAll(r)
			}
			results <- err
		}()
	}
	if err := <-results; fleet.KindOf(err) != fleet.Throttled {
		t.Errorf("got %v, want throttled", err)
	}
	close(hold)
	for range backupapi.MaxBackups {
		if err := <-results; err != nil {
			t.Error(err)
		}
	}
}

func TestDescribeBackupSchedules(t *testing.T) {
	var responses map[fleet.NodeID]*rpc.BackupsResponse
	f := newFixture(t, func(c *Config) {
		c.Backups = func(context.Context) map[fleet.NodeID]*rpc.BackupsResponse { return responses }
	})
	describe := func() []fleet.BackupScheduleView {
		return ask[fleet.DescribeBackupSchedulesResult](t, f.client(), "DescribeBackupSchedules", nil).Schedules
	}
	if all := describe(); all == nil || len(all) != 0 {
		t.Errorf("none: %+v", all)
	}
	f.write(func(txn *state.Txn) {
		txn.PutBackupSchedule(&fleet.BackupSchedule{Name: "nightly", Schedule: "cron(0 2 * * ? *)", Timezone: "Europe/Berlin", Directory: "/b/", Keep: 3,
			Recipients: []string{"age1mupxlej3jzc8eafj0plzefwn0y97gll2fr3yvjn0vcqqnur965sq04xr8u"}, Operator: "ada", Modified: epoch.UnixNano()})
		txn.PutNode(newNode(1, "host1", nil))
	})
	made := time.Date(2026, 7, 7, 0, 0, 3, 0, time.UTC)
	for name, c := range map[string]struct {
		responses *rpc.BackupsResponse
		want      fleet.VoterBackup
	}{
		"offline": {nil, fleet.VoterBackup{Problem: "the voter is unreachable"}},
		"behind":  {&rpc.BackupsResponse{}, fleet.VoterBackup{Problem: "the voter has not received the schedule yet"}},
		"no file": {&rpc.BackupsResponse{Rows: []rpc.BackupRow{{Schedule: "nightly", Problem: "p", Remedy: "r"}}}, fleet.VoterBackup{Problem: "p", Remedy: "r"}},
		"well": {&rpc.BackupsResponse{Rows: []rpc.BackupRow{{Schedule: "nightly", Last: made.Unix(), File: "f", Size: 9}}},
			fleet.VoterBackup{Last: fleet.InstantOf(made.UnixNano()), File: "/b/f", Size: 9}},
	} {
		responses = map[fleet.NodeID]*rpc.BackupsResponse{}
		if c.responses != nil {
			responses[f.self] = c.responses
		}
		c.want.InstanceId, c.want.Name = f.self, "host1"
		all := describe()
		if len(all) != 1 || len(all[0].Voters) != 1 || all[0].Voters[0] != c.want {
			t.Errorf("%s: %+v, want %+v", name, all, c.want)
		} else if next := time.Unix(0, all[0].Next.Nanos()).UTC(); next.Format(time.RFC3339) != "2026-07-08T00:00:00Z" {
			t.Errorf("next is %s", next)
		}
	}
}
