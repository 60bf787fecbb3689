package commands

import (
	"bytes"
	"io"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/api/client"
	backupfile "fleet/node/cluster/backup"
	"fleet/node/command/archive"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/sim"
	"fleet/node/ssm"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
)

// listInvocations lists a command's invocations through the API.
func listInvocations(f *sim.Fleet, c *client.Client, id fleet.CommandID) []ssm.CommandInvocation {
	f.T.Helper()
	var list ssm.ListCommandInvocationsResult
	f.CallWith(c, "ListCommandInvocations", ssm.ListCommandInvocationsRequest{CommandId: string(id), Details: true}, &list)
	return list.CommandInvocations
}

// archivedOn reports whether a quorum member has replaced a command's rows with the archive blob.
func archivedOn(f *sim.Fleet, name string, id fleet.CommandID) bool {
	m := f.Nodes[name].Voter()
	c := m.Store().Command(id)
	return c != nil && c.History != nil && m.Histories().Has(c.History.Digest) && len(m.Store().Shards()) == 0
}

// TestEndedCommandsAreArchived checks that an hour after a command ends, its rows are archived
// on every voter, including one that was down, and that API results do not change.
func TestEndedCommandsAreArchived(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 3, 1)
		defer f.StopAll()
		c := f.Client()
		defer c.Close()
		id := f.Send(c)
		f.CheckInvariants(id)

		// Shortly before the hour is over, the rows are still in the state.
		f.AdvanceClocks(entry.SealedAfter - 3*time.Minute)
		time.Sleep(2 * time.Minute)
		before := listInvocations(f, c, id)
		if archivedOn(f, "n1", id) {
			t.Fatal("the command is archived, want it in the state until an hour has passed")
		}
		if len(before) != 4 || !strings.Contains(before[0].CommandPlugins[0].Output, "hello") {
			t.Fatalf("got the invocations %+v, want 4 with their output", before)
		}

		// The hour ends while a follower is down.
		leader, down := f.AwaitLeader(), "n1"
		if leader == down {
			down = "n2"
		}
		f.Crash(down)
		time.Sleep(3 * archive.Every)
		if !archivedOn(f, leader, id) {
			t.Fatalf("the command is not archived on the leader %s, want it archived after an hour", leader)
		}

		f.Start(down)
		f.AwaitReady(down)
		f.Await(10*time.Minute, "the voter that was down has it", func() bool { return archivedOn(f, down, id) })

		again := f.Client()
		defer again.Close()
		if after := listInvocations(f, again, id); !reflect.DeepEqual(after, before) {
			t.Errorf("invocations after archiving = %+v, want %+v", after, before)
		}

		// A backup must be self-contained.
		m := f.Nodes[leader].Voter()
		var backup bytes.Buffer
		testcheck.NoError(t, m.StateWriter.WriteState(t.Context(), false, &backup))
		fsm := raftfsm.New(f.Credential.Fleet)
		testcheck.NoError(t, fsm.Restore(io.NopCloser(&backup)))
		if rows := fsm.Store().Invocations(id); len(rows) != 4 || rows[0].State != fleet.Success {
			t.Errorf("the backup has the rows %+v, want 4 that succeeded", rows)
		}
		if problem := (&backupfile.Backup{FSM: fsm}).ResultsProblem(); problem != "" {
			t.Errorf("the complete backup has the problem %q, want none", problem)
		}

		// A voter that loses the blob fetches it from another.
		d := m.Store().Command(id).History.Digest
		testcheck.NoError(t, m.Histories().Remove(d))
		f.Await(10*time.Minute, "it is fetched again", func() bool { return archivedOn(f, leader, id) })

		// If all voters lose it, listing the command fails with a hint, but backups still work.
		for _, name := range []string{"n1", "n2", "n3"} {
			testcheck.NoError(t, f.Nodes[name].Voter().Histories().Remove(d))
			f.Nodes[name].Voter().StateWriter.ForgetHistory()
		}
		err := again.Call(t.Context(), "ListCommandInvocations", ssm.ListCommandInvocationsRequest{CommandId: string(id)}, nil)
		testcheck.Error(t, err, fleet.Unavailable, string(id))
		if fleet.HintOf(err) == "" {
			t.Errorf("listing a command whose history is lost: got %q without a hint, want one", err)
		}
		t.Log(err)

		backup.Reset()
		if err := m.StateWriter.WriteState(t.Context(), false, &backup); err != nil {
			t.Errorf("backup with a lost history: got %v, want success", err)
		}
		fsm = raftfsm.New(f.Credential.Fleet)
		testcheck.NoError(t, fsm.Restore(io.NopCloser(&backup)))
		if problem := (&backupfile.Backup{FSM: fsm}).ResultsProblem(); !strings.Contains(problem, string(id)) {
			t.Errorf("backup with a lost history: got the problem %q, want it to name %s", problem, id)
		}
	})
}

// TestArchiveWithoutABlob has a compromised leader archive a command without creating the
// blob. Each voter must build it from its own rows.
func TestArchiveWithoutABlob(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 3, 0)
		defer f.StopAll()
		c := f.Client()
		defer c.Close()
		id := f.Send(c)
		f.CheckInvariants(id)

		// Stop at the moment when the command may be archived, before the leader does so itself.
		leader := f.Nodes[f.AwaitLeader()]
		store := leader.Voter().Store()
		cmd := store.Command(id)
		f.AdvanceClocks(entry.SealedAfter - 5*time.Minute)
		time.Sleep(time.Unix(0, cmd.Ended).Add(entry.SealedAfter).Sub(leader.Now()))
		history := entry.EncodeHistory(cmd, store.Invocations(id))
		e := &entry.Seal{Stamp: leader.Now().UnixNano(), Command: id, Attempt: 1, Digest: fleet.Sum(history)}
		for name, n := range f.Nodes {
			if n.Voter().Histories().Has(e.Digest) {
				t.Fatalf("%s has the blob already, want no voter to have it", name)
			}
		}

		testcheck.NoError(t, leader.TryPropose(t.Context(), e))
		time.Sleep(2 * archive.Every)

		for name := range f.Nodes {
			if !archivedOn(f, name, id) {
				t.Errorf("%s has no archive of the command, want one built from its own rows", name)
			}
		}
	})
}
