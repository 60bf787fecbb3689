package consensus

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"fleet/node/api/client"
	"fleet/node/cluster/audit"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/protocol/auditformat"
	"fleet/node/sim"
	"fleet/raftfsm/entry"
)

// awaitSameTrail waits until the named voters have identical audit files, from the given line
// number to the leader's last line.
func awaitSameTrail(f *sim.Fleet, first uint64, names ...string) (records []fleet.AuditRecord) {
	f.T.Helper()
	var text []byte
	f.Await(3*time.Minute, "the voters have the same trail", func() bool {
		time.Sleep(2 * time.Second)
		head := f.Nodes[f.AwaitLeader()].StateMachine().Store().Audit()
		text = f.AuditLines(names[0])
		lines := bytes.Split(bytes.TrimSpace(text), []byte("\n"))
		reachesHead := fleet.Sum(lines[len(lines)-1]) == head.Hash
		differs := func(name string) bool { return !bytes.Equal(f.AuditLines(name), text) }
		return auditformat.SeqOf(text) == first && reachesHead && !slices.ContainsFunc(names[1:], differs)
	})

	// The lines are numbered without gaps, and each has the hash of the one before it.
	var prev fleet.Digest
	for line := range bytes.Lines(text) {
		var r fleet.AuditRecord
		testcheck.NoError(f.T, json.Unmarshal(line, &r))
		if want := first + uint64(len(records)); r.Seq != want {
			f.T.Fatalf("got the line %s, want Seq %d", line, want)
		}
		if r.Seq > first && r.Prev != prev.String() {
			f.T.Fatalf("got the line %s, want Prev %s", line, prev)
		}
		records = append(records, r)
		prev = fleet.Sum(bytes.TrimSpace(line))
	}
	return records
}

func countAction(records []fleet.AuditRecord, action string) (n int) {
	for _, r := range records {
		if r.Action == action {
			n++
		}
	}
	return n
}

// proposeAll commits entries on the leader, from several callers.
func proposeAll(f *sim.Fleet, callers int, entries []entry.Body) {
	leader := f.Nodes[f.AwaitLeader()]
	var wg sync.WaitGroup
	for first := range callers {
		wg.Go(func() {
			for i := first; i < len(entries); i += callers {
				a, err := leader.Voter().StateWriter.Propose(f.T.Context(), entries[i])
				if err != nil || a.Err != nil {
					f.T.Errorf("proposing entry %d returned %v, and applying it %v; want no errors", i, err, a.Err)
					return
				}
			}
		})
	}
	wg.Wait()
}

// growTrail adds entries of which every tenth writes a line.
func growTrail(f *sim.Fleet, n int) {
	entries := make([]entry.Body, n)
	for i := range entries {
		e := &entry.Notes{Stamp: time.Now().UnixNano(), Voter: f.ID("n1"), Notes: make([]entry.Note, 1)}
		if i%10 == 0 {
			e.Notes[0].Activity = fleet.Activity{Kind: fleet.AuditEvent, Action: "Test", Target: fmt.Sprint(i)}
		}
		entries[i] = e
	}
	proposeAll(f, 256, entries)
}

// A voter that catches up by snapshot never sees the entries in between. It must copy their audit
// lines from the other voters.
func TestTrailAfterCatchingUpBySnapshot(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	sim.Run(t, 3, 0, sim.Options{}, func(f *sim.Fleet) {
		awaitSameTrail(f, 1, "n1", "n2", "n3")
		leader, late := f.AwaitLeader(), "n3"
		if leader == late {
			late = "n2"
		}

		f.Crash(late)
		growTrail(f, 11_000)
		time.Sleep(5 * time.Minute) // the others take snapshots and compact their logs
		f.Start(late)

		f.Await(2*time.Minute, "the voter reports that it copied lines", func() bool {
			time.Sleep(time.Second)
			return bytes.Contains(f.AuditLines(late), []byte(fleet.ActionCopyAudit))
		})
		if n := countAction(awaitSameTrail(f, 1, "n1", "n2", "n3"), "Test"); n != 1100 {
			f.T.Errorf("the trail has %d test lines, want 1100, one for every tenth entry", n)
		}
	})
}

// One audit trail goes through a torn line, a recovery, a restore and two replacements of the only
// voter. Its hash chain must stay intact, and it must record the recovery and the restore.
func TestTrailSurvivesCrashesAndRecovery(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	sim.Run(t, 3, 3, sim.Options{}, func(f *sim.Fleet) {
		t, c := f.T, f.Client()
		f.CheckInvariants(f.Send(c))
		c.Close()

		// A follower queues an audit note while there is no quorum, and then crashes with its last
		// audit line partly written.
		f.Crash("n1")
		f.Crash("n3")
		f.Nodes["n2"].Voter().Notes().Add(fleet.Activity{Kind: fleet.AuditRead, Action: "Test"})
		time.Sleep(10 * time.Second)
		f.Crash("n2")
		segment := filepath.Join(f.DataDir("n2"), audit.Dir, "000000000001.jsonl")
		testcheck.NoError(t, os.Truncate(segment, int64(len(f.AuditLines("n2"))-20)))

		f.Start("n1")
		f.Start("n3")
		f.AwaitLeader()
		f.Start("n2")
		f.Nodes["n2"].Voter().Notes().Wait(t.Context())
		before := awaitSameTrail(f, 1, "n1", "n2", "n3")
		for _, action := range []string{"Test", fleet.ActionEndCommand} {
			if got := countAction(before, action); got != 1 {
				t.Errorf("the trail has %d lines of %s, want 1:\n%s", got, action, f.AuditLines("n2"))
			}
		}

		// A recovery truncates the log, so voters that are added later get a snapshot.
		for _, name := range []string{"n1", "n2", "n3"} {
			f.Crash(name)
		}
		_, err := f.TryRecover("n1", false)
		testcheck.NoError(t, err)
		f.Start("n1")
		after := awaitSameTrail(f, 1, "n1")
		if got, want := countAction(after, fleet.ActionChangeTrust), countAction(before, fleet.ActionChangeTrust)+1; got != want {
			t.Errorf("the trail has %d changes of trust.json, want %d with the recovery:\n%s", got, want, f.AuditLines("n1"))
		}

		time.Sleep(time.Minute)
		f.Credential.Addresses = []string{f.Address("n1"), f.Address("n4")}
		f.PlanAndChangeQuorum(func(c *client.Client) *fleet.ChangeQuorumRequest { return f.PlanReplacement(c, "n1", "n4", false) })
		f.Await(3*time.Minute, "n4 is the voter", f.VotersAre("n4"))
		awaitSameTrail(f, 1, "n4")

		// This backup has the head of the audit hash chain, but not the audit lines.
		b, _ := f.Backup()
		head := b.FSM.Store().Audit()
		f.Crash("n4")
		f.Restore(b, "n5")
		r, epoch := awaitSameTrail(f, head.Seq+1, "n5")[0], f.Nodes["n5"].Trust().Epoch
		if r.Prev != head.Hash.String() || r.Action != fleet.ActionRestore || r.Epoch != epoch {
			t.Errorf("the restored trail starts with %+v, want a restore in epoch %d that follows %s", r, epoch, head.Hash)
		}

		// Missing lines from before the restore do not count as damage, even on a voter added later.
		wantIntact := func(voter string) {
			f.Credential.Addresses = []string{f.Address(voter)}
			c := f.Client()
			defer c.Close()
			got, err := c.VerifyAudit(t.Context())
			testcheck.NoError(t, err)
			if v := got.Voters[0]; v.Name != voter || v.Status != fleet.AuditIntact || v.First != head.Seq+1 {
				t.Errorf("the verification found %+v, want %s intact from line %d", v, voter, head.Seq+1)
			}
		}
		wantIntact("n5")
		time.Sleep(time.Minute)
		f.Credential.Addresses = []string{f.Address("n5"), f.Address("n6")}
		f.PlanAndChangeQuorum(func(c *client.Client) *fleet.ChangeQuorumRequest { return f.PlanReplacement(c, "n5", "n6", false) })
		f.Await(3*time.Minute, "n6 is the voter", f.VotersAre("n6"))
		awaitSameTrail(f, head.Seq+1, "n6")
		wantIntact("n6")
	})
}

// The only voter is replaced, and goes off at once. By then, its successor must have the archived
// results and the audit files, because no other copy exists.
func TestReplacedVoterHandsOverItsFiles(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	sim.Run(t, 1, 1, sim.Options{}, func(f *sim.Fleet) {
		time.Sleep(5 * time.Second)
		c := f.Client()
		id := f.Send(c)
		c.Close()
		f.AwaitCommand(id)
		growTrail(f, auditformat.SegmentLines+10)
		f.AdvanceClocks(entry.SealedAfter)
		f.Await(3*time.Minute, "the command is archived", func() bool { return f.Nodes["n1"].CommittedState().Command(id).History != nil })

		f.Credential.Addresses = append(f.Credential.Addresses, f.Address("n2"))
		f.PlanAndChangeQuorum(func(c *client.Client) *fleet.ChangeQuorumRequest { return f.PlanReplacement(c, "n1", "n2", false) })
		f.Crash("n1")

		successor := f.Nodes["n2"]
		if archive := successor.CommittedState().Command(id).History.Digest; !successor.Voter().Histories().Has(archive) {
			f.T.Errorf("the new voter lacks the archived results %s, want a copy", archive)
		}
		awaitSameTrail(f, 1, "n2")
	})
}

// Only one voter has an archive. Copying fails while that voter seems to be up but does not answer.
// A takeover skips it once it is known to be offline, and gets the archive when it is back.
func TestTakeOverNeedsEveryVoterThatIsUp(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	sim.Run(t, 3, 0, sim.Options{}, func(f *sim.Fleet) {
		time.Sleep(5 * time.Second)
		c := f.Client()
		id := f.Send(c)
		c.Close()
		f.AwaitCommand(id)
		f.AdvanceClocks(entry.SealedAfter)
		time.Sleep(3 * time.Minute)

		// Delete the archive everywhere but on one follower.
		leads := func(name string) bool { return f.ID(name) == f.Nodes["n1"].RaftMember().Raft.Leader() }
		followers := slices.DeleteFunc([]string{"n1", "n2", "n3"}, leads)
		m, leaving := f.Nodes[followers[0]].Voter(), followers[1]
		archive := m.Store().Command(id).History.Digest
		for name, n := range f.Nodes {
			if name != leaving {
				testcheck.NoError(f.T, n.Voter().Histories().Remove(archive))
			}
		}

		f.Net.Isolate(f.Hosts[leaving])
		if err := m.CopyFiles(f.T.Context(), m.OtherVoters()); err == nil || !strings.Contains(err.Error(), "results from "+leaving) {
			f.T.Errorf("copying from a voter that stopped answering returned %v, want an error about the results from %s", err, leaving)
		}
		testcheck.NoError(f.T, m.TakeOver(f.T.Context())) // it is known to be offline

		f.Net.HealAll()
		time.Sleep(10 * time.Second)
		testcheck.NoError(f.T, m.TakeOver(f.T.Context()))
		if !m.Histories().Has(archive) {
			f.T.Errorf("%s lacks the archive after the takeover, want a copy from %s", followers[0], leaving)
		}
	})
}

// A voter that was away while results were archived could be the only survivor a moment later.
func TestReturningVoterArchivesAtOnce(t *testing.T) {
	t.Parallel()
	sim.Run(t, 3, 0, sim.Options{}, func(f *sim.Fleet) {
		time.Sleep(5 * time.Second)
		c := f.Client()
		id := f.Send(c)
		c.Close()
		f.AwaitCommand(id)
		time.Sleep(5 * time.Second)

		f.Crash("n3")
		f.AdvanceClocks(entry.SealedAfter)
		f.Await(3*time.Minute, "the command is archived", func() bool { return f.Nodes["n1"].CommittedState().Command(id).History != nil })
		f.Start("n3")
		f.Await(time.Minute, "n3 catches up", func() bool {
			c := f.Nodes["n3"].CommittedState().Command(id)
			return c != nil && c.History != nil
		})
		time.Sleep(3 * time.Second)

		if !f.Nodes["n3"].Voter().Histories().Has(f.Nodes["n3"].CommittedState().Command(id).History.Digest) {
			f.T.Error("n3 has neither the rows nor the archive, want the archive within 3 seconds of catching up")
		}
	})
}
