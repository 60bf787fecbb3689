package node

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
	"fleet/raftfsm/entry"
)

// trailFiles returns the audit lines in a host's files.
func (b *simulation) trailFiles(name string) (text []byte) {
	s := audit.Open(filepath.Join(b.data(name), audit.Dir))
	for _, k := range s.Segments() {
		_, lines, _ := s.File(k)
		text = append(text, lines...)
	}
	return text
}

// awaitSameTrail waits until the named voters have identical audit files, from the given line
// number to the leader's last line.
func (b *simulation) awaitSameTrail(first uint64, names ...string) (records []fleet.AuditRecord) {
	b.t.Helper()
	var text []byte
	b.wait(3*time.Minute, "the voters have the same trail", func() bool {
		time.Sleep(2 * time.Second)
		head := b.nodes[b.awaitLeader("")].StateMachine().Store().Audit()
		text = b.trailFiles(names[0])
		lines := bytes.Split(bytes.TrimSpace(text), []byte("\n"))
		return auditformat.SeqOf(text) == first && fleet.Sum(lines[len(lines)-1]) == head.Hash &&
			!slices.ContainsFunc(names[1:], func(name string) bool { return !bytes.Equal(b.trailFiles(name), text) })
	})
	var prev fleet.Digest
	for line := range bytes.Lines(text) {
		var r fleet.AuditRecord
		testcheck.NoError(b.t, json.Unmarshal(line, &r))
		if r.Seq != first+uint64(len(records)) || r.Seq > first && r.Prev != prev.String() {
			b.t.Fatalf("the chain breaks at %s", line)
		}
		records, prev = append(records, r), fleet.Sum(bytes.TrimSpace(line))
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
func (b *simulation) proposeAll(callers int, entries []entry.Body) {
	leader := b.nodes[b.awaitLeader("")]
	var wg sync.WaitGroup
	for first := range callers {
		wg.Go(func() {
			for i := first; i < len(entries); i += callers {
				a, err := leader.voter.Load().Control.Propose(b.t.Context(), entries[i])
				if err != nil || a.Err != nil {
					b.t.Errorf("entry %d: %v, %v", i, err, a.Err)
					return
				}
			}
		})
	}
	wg.Wait()
}

// growTrail adds entries of which every tenth writes a line.
func (b *simulation) growTrail(n int) {
	entries := make([]entry.Body, n)
	for i := range entries {
		e := &entry.Notes{Stamp: time.Now().UnixNano(), Voter: b.id("n1"), Notes: make([]entry.Note, 1)}
		if entries[i] = e; i%10 == 0 {
			e.Notes[0].Activity = fleet.Activity{Kind: fleet.AuditEvent, Action: "Test", Target: fmt.Sprint(i)}
		}
	}
	b.proposeAll(256, entries)
}

func TestTrailAfterCatchingUpBySnapshot(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	withWindows(t, 3, 0, simulationOptions{}, func(f *windowFleet) {
		f.awaitSameTrail(1, "n1", "n2", "n3")
		leader, late := f.awaitLeader(""), "n3"
		if leader == late {
			late = "n2"
		}
		f.crash(late)
		f.growTrail(11_000)
		time.Sleep(5 * time.Minute) // the others take snapshots and compact their logs
		f.start(late)
		f.wait(2*time.Minute, "the voter reports that it copied lines", func() bool {
			time.Sleep(time.Second)
			return bytes.Contains(f.trailFiles(late), []byte(fleet.ActionCopyAudit))
		})
		if n := countAction(f.awaitSameTrail(1, "n1", "n2", "n3"), "Test"); n != 1100 {
			f.t.Errorf("%d of 1100 lines", n)
		}
	})
}

func TestTrailSurvivesCrashesAndRecovery(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	withWindows(t, 3, 3, simulationOptions{}, func(f *windowFleet) {
		t, c := f.t, f.client()
		f.checkInvariants(f.mustSend(c))
		c.Close()

		// A follower queues an audit note while there is no quorum, and then crashes with its last
		// audit line partly written.
		f.crash("n1")
		f.crash("n3")
		f.nodes["n2"].voter.Load().Notes().Add(fleet.Activity{Kind: fleet.AuditRead, Action: "Test"})
		time.Sleep(10 * time.Second)
		f.crash("n2")
		testcheck.NoError(t, os.Truncate(filepath.Join(f.data("n2"), audit.Dir, "000000000001.jsonl"), int64(len(f.trailFiles("n2"))-20)))
		f.start("n1")
		f.start("n3")
		f.awaitLeader("")
		f.start("n2")
		f.nodes["n2"].voter.Load().Notes().Wait(t.Context())
		before := f.awaitSameTrail(1, "n1", "n2", "n3")
		if countAction(before, "Test") != 1 || countAction(before, fleet.ActionEndCommand) != 1 {
			t.Errorf("the note or the command's end is not in the trail once:\n%s", f.trailFiles("n2"))
		}

		// A recovery truncates the log, so voters that are added later get a snapshot.
		for _, name := range []string{"n1", "n2", "n3"} {
			f.crash(name)
		}
		_, err := f.recover("n1", false)
		testcheck.NoError(t, err)
		f.start("n1")
		if after := f.awaitSameTrail(1, "n1"); countAction(after, fleet.ActionChangeTrust) != countAction(before, fleet.ActionChangeTrust)+1 {
			t.Errorf("the recovery has no line:\n%s", f.trailFiles("n1"))
		}
		time.Sleep(time.Minute)
		f.cred.Addresses = []string{f.addr("n1"), f.addr("n4")}
		f.changeVoters(func(c *client.Client) *fleet.ChangeQuorumRequest { return f.replaceVoter(c, "n1", "n4", false) })
		f.wait(3*time.Minute, "n4 is the voter", f.votes("n4"))
		f.awaitSameTrail(1, "n4")

		// This backup has the head of the audit hash chain, but not the audit lines.
		b, _ := f.backup()
		head := b.FSM.Store().Audit()
		f.crash("n4")
		f.restore(b, "n5")
		if r := f.awaitSameTrail(head.Seq+1, "n5")[0]; r.Prev != head.Hash.String() || r.Action != fleet.ActionRestore || r.Epoch != f.nodes["n5"].Trust().Epoch {
			t.Errorf("the restored trail starts with %+v", r)
		}

		// Missing lines from before the restore do not count as damage, even on a voter added later.
		wantIntact := func(voter string) {
			f.cred.Addresses = []string{f.addr(voter)}
			c := f.client()
			defer c.Close()
			got, err := c.VerifyAudit(t.Context())
			testcheck.NoError(t, err)
			if v := got.Voters[0]; v.Name != voter || v.Status != fleet.AuditIntact || v.First != head.Seq+1 {
				t.Errorf("%s: %+v", voter, v)
			}
		}
		wantIntact("n5")
		time.Sleep(time.Minute)
		f.cred.Addresses = []string{f.addr("n5"), f.addr("n6")}
		f.changeVoters(func(c *client.Client) *fleet.ChangeQuorumRequest { return f.replaceVoter(c, "n5", "n6", false) })
		f.wait(3*time.Minute, "n6 is the voter", f.votes("n6"))
		f.awaitSameTrail(head.Seq+1, "n6")
		wantIntact("n6")
	})
}

func TestReplacedVoterHandsOverItsFiles(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	withWindows(t, 1, 1, simulationOptions{}, func(f *windowFleet) {
		time.Sleep(5 * time.Second)
		c := f.client()
		id := f.mustSend(c)
		c.Close()
		f.await(id)
		f.growTrail(auditformat.SegmentLines + 10)
		f.advanceClocks(entry.SealedAfter)
		f.wait(3*time.Minute, "the command is archived", func() bool { return f.nodes["n1"].CommittedState().Command(id).History != nil })
		f.cred.Addresses = append(f.cred.Addresses, f.addr("n2"))
		f.changeVoters(func(c *client.Client) *fleet.ChangeQuorumRequest { return f.replaceVoter(c, "n1", "n2", false) })
		f.crash("n1")
		if !f.nodes["n2"].voter.Load().Histories().Has(f.nodes["n2"].CommittedState().Command(id).History.Digest) {
			f.t.Error("the new voter lacks the archived results")
		}
		f.awaitSameTrail(1, "n2")
	})
}

func TestTakeOverNeedsEveryVoterThatIsUp(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	withWindows(t, 3, 0, simulationOptions{}, func(f *windowFleet) {
		time.Sleep(5 * time.Second)
		c := f.client()
		id := f.mustSend(c)
		c.Close()
		f.await(id)
		f.advanceClocks(entry.SealedAfter)
		time.Sleep(3 * time.Minute)
		followers := slices.DeleteFunc([]string{"n1", "n2", "n3"}, func(name string) bool { return f.id(name) == f.nodes["n1"].raftMember().Raft.Leader() })
		m, leaving := f.nodes[followers[0]].voter.Load(), followers[1]
		archive := m.Store().Command(id).History.Digest
		for name, n := range f.nodes {
			if name != leaving {
				testcheck.NoError(f.t, n.voter.Load().Histories().Remove(archive))
			}
		}
		f.net.Isolate(f.hosts[leaving])
		if err := m.CopyFiles(f.t.Context(), m.OtherVoters()); err == nil || !strings.Contains(err.Error(), "results from "+leaving) {
			f.t.Errorf("with a voter that stopped answering: %v", err)
		}
		testcheck.NoError(f.t, m.TakeOver(f.t.Context())) // it is known to be offline
		f.net.HealAll()
		time.Sleep(10 * time.Second)
		if err := m.TakeOver(f.t.Context()); err != nil || !m.Histories().Has(archive) {
			f.t.Errorf("the archive was not copied: %v", err)
		}
	})
}

// A voter that was away while results were archived could be the only survivor a moment later.
func TestReturningVoterArchivesAtOnce(t *testing.T) {
	t.Parallel()
	withWindows(t, 3, 0, simulationOptions{}, func(f *windowFleet) {
		time.Sleep(5 * time.Second)
		c := f.client()
		id := f.mustSend(c)
		c.Close()
		f.await(id)
		time.Sleep(5 * time.Second)
		f.crash("n3")
		f.advanceClocks(entry.SealedAfter)
		f.wait(3*time.Minute, "the command is archived", func() bool { return f.nodes["n1"].CommittedState().Command(id).History != nil })
		f.start("n3")
		f.wait(time.Minute, "n3 catches up", func() bool {
			c := f.nodes["n3"].CommittedState().Command(id)
			return c != nil && c.History != nil
		})
		time.Sleep(3 * time.Second)
		if !f.nodes["n3"].voter.Load().Histories().Has(f.nodes["n3"].CommittedState().Command(id).History.Digest) {
			f.t.Error("n3 has neither the rows nor the archive")
		}
	})
}
