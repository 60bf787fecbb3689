package node

import (
	"bytes"
	"io"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/api/client"
	"fleet/node/command/archive"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/ssm"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
)

// invocations lists a command's invocations through the API.
func (b *simulation) invocations(c *client.Client, id fleet.CommandID) []ssm.CommandInvocation {
	b.t.Helper()
	var list ssm.ListCommandInvocationsResult
	b.mustCall(c, "ListCommandInvocations", ssm.ListCommandInvocationsRequest{CommandId: string(id), Details: true}, &list)
	return list.CommandInvocations
}

// archivedOn reports whether a quorum member has replaced a command's rows with the archive blob.
func (b *simulation) archivedOn(name string, id fleet.CommandID) bool {
	m := b.nodes[name].voter.Load()
	c := m.Store().Command(id)
	return c != nil && c.History != nil && m.Histories().Has(c.History.Digest) && len(m.Store().Shards()) == 0
}

// TestEndedCommandsAreArchived checks that an hour after a command ends, its rows are archived
// on every voter, including one that was down, and that API results do not change.
func TestEndedCommandsAreArchived(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newSimulation(t, 3, 1)
		defer b.stopAll()
		c := b.client()
		defer c.Close()
		id := b.mustSend(c)
		b.checkInvariants(id)
		b.advanceClocks(entry.SealedAfter - 3*time.Minute)
		time.Sleep(2 * time.Minute)
		before := b.invocations(c, id)
		if b.archivedOn("n1", id) || len(before) != 4 || !strings.Contains(before[0].CommandPlugins[0].Output, "hello") {
			t.Fatalf("invocations are missing or were archived too early: %+v", before)
		}
		leader, down := b.awaitLeader(""), "n1"
		if leader == down {
			down = "n2"
		}
		b.crash(down)
		time.Sleep(3 * archive.Every)
		if !b.archivedOn(leader, id) {
			t.Fatalf("not archived on %s", leader)
		}
		b.start(down)
		b.ready(down)
		b.until("the voter that was down has it", func() bool { return b.archivedOn(down, id) })
		again := b.client()
		defer again.Close()
		if after := b.invocations(again, id); !reflect.DeepEqual(after, before) {
			t.Errorf("invocations after archiving = %+v, want %+v", after, before)
		}

		// A backup must be self-contained.
		m := b.nodes[leader].voter.Load()
		var backup bytes.Buffer
		if err := m.Control.WriteState(t.Context(), false, entry.MaxLevel, &backup); err != nil {
			t.Fatal(err)
		}
		fsm := raftfsm.New(b.cred.Fleet)
		if err := fsm.Restore(io.NopCloser(&backup)); err != nil {
			t.Fatal(err)
		}
		if rows := fsm.Store().Invocations(id); len(rows) != 4 || rows[0].State != fleet.Success {
			t.Errorf("the backup has the rows %+v", rows)
		}

		// Delete the blob on one voter, then on all.
		d := m.Store().Command(id).History.Digest
		if err := m.Histories().Remove(d); err != nil {
			t.Fatal(err)
		}
		b.until("it is fetched again", func() bool { return b.archivedOn(leader, id) })
		for _, name := range []string{"n1", "n2", "n3"} {
			if err := b.nodes[name].voter.Load().Histories().Remove(d); err != nil {
				t.Fatal(err)
			}
			b.nodes[name].voter.Load().Control.ForgetHistory()
		}
		err := again.Call(t.Context(), "ListCommandInvocations", ssm.ListCommandInvocationsRequest{CommandId: string(id)}, nil)
		if fleet.KindOf(err) != fleet.Unavailable || !strings.Contains(err.Error(), string(id)) || fleet.HintOf(err) == "" {
			t.Errorf("listing a command whose history is lost: %v", err)
		}
		t.Log(err)
		backup.Reset()
		if err := m.Control.WriteState(t.Context(), false, entry.MaxLevel, &backup); err != nil {
			t.Errorf("backup with a lost history: %v", err)
		}
	})
}

// TestArchiveWithoutABlob has a compromised leader archive a command without creating the
// blob. Each voter must build it from its own rows.
func TestArchiveWithoutABlob(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newSimulation(t, 3, 0)
		defer b.stopAll()
		c := b.client()
		defer c.Close()
		id := b.mustSend(c)
		b.checkInvariants(id)
		leader := b.nodes[b.awaitLeader("")]
		store := leader.voter.Load().Store()
		cmd := store.Command(id)
		b.advanceClocks(entry.SealedAfter - 5*time.Minute)
		time.Sleep(time.Unix(0, cmd.Ended).Add(entry.SealedAfter).Sub(leader.Now()))
		e := &entry.Seal{Stamp: leader.Now().UnixNano(), Command: id, Attempt: 1, Digest: fleet.Sum(entry.EncodeHistory(cmd, store.Invocations(id)))}
		for name, n := range b.nodes {
			if n.voter.Load().Histories().Has(e.Digest) {
				t.Fatalf("%s has the blob already", name)
			}
		}
		if err := leader.ProposeHere(t.Context(), e); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * archive.Every)
		for name := range b.nodes {
			if !b.archivedOn(name, id) {
				t.Errorf("%s does not have the rows of an archived command", name)
			}
		}
	})
}
