package node

import (
	"bytes"
	"errors"
	"io"
	"math"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"filippo.io/age"
	"github.com/hashicorp/raft"

	"fleet/node/api/client"
	"fleet/node/cluster/backup"
	"fleet/node/cluster/crosscheck"
	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/operator/backups"
	"fleet/node/operator/rootkeys"
	"fleet/node/protocol/auditformat"
	"fleet/node/protocol/voterplan"
	"fleet/node/spec/warning"
	"fleet/raftfsm/entry"
)

var lostVoters = []string{"n1", "n2", "n3"}

// pinnedClient opens a client with a previously seen trust.json pinned, as the CLI does.
func (f *windowFleet) pinnedClient(seen []byte, addresses ...string) (*client.Client, error) {
	return client.Open(f.t.Context(), f.cred, client.Options{
		Dial: f.host.DialContext, Now: f.now, Addresses: addresses, SeenTrust: seen, KeepTrust: func(fleet.PublicKey, *identity.Trust) {},
	})
}

func TestLostVotersAreFenced(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	for _, by := range []string{"a host at their start", "a host", "the new voter", "a client"} {
		t.Run(by, func(t *testing.T) {
			withWindows(t, 3, 2, simulationOptions{}, func(f *windowFleet) {
				time.Sleep(70 * time.Second)
				b, _ := f.backup()
				for _, name := range lostVoters {
					f.crash(name)
				}
				f.restore(b, "n4")
				f.wait(5*time.Second, "n5 follows", func() bool { return f.nodes["n5"].Trust().HasVoter(f.id("n4")) })
				if was, marks := b.State().Marks(), f.nodes["n4"].CommittedState().Marks(); len(was) == 0 || len(marks) > 0 {
					f.t.Errorf("%d of %d marks of the lost voters remain", len(marks), len(was))
				}
				proof := f.nodes["n4"].Trust().Raw()
				if f.crash("n4"); by != "a host at their start" {
					f.crash("n5")
				}
				for _, name := range lostVoters {
					f.start(name)
				}
				within := time.Duration(0)
				if f.nodes["n5"] == nil {
					f.awaitLeader("")
					within = 15 * time.Second
				}
				switch by {
				case "a host":
					f.start("n5")
				case "the new voter":
					f.start("n4")
				case "a client":
					f.cred.Operator = "added-later"
					if _, err := f.pinnedClient(proof, f.addr("n1")); err == nil {
						f.t.Fatal("the client accepted a lost voter")
					}
				}
				time.Sleep(within)
				for _, name := range lostVoters {
					if n := f.nodes[name]; n.voter.Load() != nil || messageOf(n.statusReport.HostWarnings(), warning.Fenced.Code) == "" {
						f.t.Errorf("%s is not fenced", name)
					}
				}
			})
		})
	}
}

// Two people restore with copies of the root key, without knowing of each other.
func TestRestoredTwice(t *testing.T) {
	t.Parallel()
	withWindows(t, 1, 2, simulationOptions{}, func(f *windowFleet) {
		b, _ := f.backup()
		path := filepath.Join(f.dir, "root.key")
		key, err := os.ReadFile(path)
		testcheck.NoError(f.t, err)
		f.crash("n1")
		f.crash("n3")
		f.restore(b, "n2")
		f.crash("n2")
		testcheck.NoError(f.t, os.WriteFile(path, key, 0o600))
		f.start("n3")
		f.restore(b, "n3")
		f.start("n2")
		f.wait(30*time.Second, "one voter is left", func() bool { return (f.nodes["n2"].voter.Load() == nil) != (f.nodes["n3"].voter.Load() == nil) })
	})
}

// TestRestoredTrail restores a scheduled backup that was taken while a notification still had
// undelivered audit lines.
func TestRestoredTrail(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	busy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Connection", "close") // an open connection would stop virtual time
		w.WriteHeader(http.StatusServiceUnavailable)
	}))
	defer busy.Close()
	for _, withAudit := range []bool{true, false} {
		withWindows(t, 1, 1, simulationOptions{}, func(f *windowFleet) {
			key, err := age.GenerateX25519Identity()
			testcheck.NoError(f.t, err)
			time.Sleep(5 * time.Second)
			f.define(fleet.NotificationType, client.Change{
				DefineItem: fleet.DefineItem{Name: "ops"}, Content: []byte(`{"On":["audit"],"Webhook":{"URL":"` + busy.URL + `"}}`),
			})
			f.growTrail(2*auditformat.SegmentLines + 10)
			dir := filepath.Join(f.dir, "backups")
			testcheck.NoError(f.t, os.Mkdir(dir, 0o700))
			f.call("ScheduleBackup", fleet.ScheduleBackupRequest{
				Name: "daily", Schedule: "rate(1 day)", Directory: dir, Keep: 1, Recipients: []string{key.Recipient().String()}, Audit: withAudit,
			}, nil)
			time.Sleep(10 * time.Second)
			f.crash("n1")
			paths, err := filepath.Glob(filepath.Join(dir, "*"))
			testcheck.NoError(f.t, err)
			file, err := os.ReadFile(paths[0])
			testcheck.NoError(f.t, err)
			b, err := backup.Read(bytes.NewReader(file), key)
			testcheck.NoError(f.t, err)
			f.restoreWith("n2", enrollment.RestoreOptions{Backup: b, Audit: func(to io.Writer) error { return b.CopyAudit(to, bytes.NewReader(file), key) }}, false)
			head, sent, first := b.State().Audit().Seq, b.State().Delivery("ops").Seq, uint64(1)
			if sent == head {
				f.t.Fatal("the notification is not behind")
			} else if !withAudit {
				sent, first = head, head+1
			}
			if got := f.nodes["n2"].CommittedState().Delivery("ops").Seq; got != sent {
				f.t.Errorf("the notification continues after line %d, want %d", got, sent)
			}
			time.Sleep(5 * time.Second)
			if r := f.awaitSameTrail(first, "n2")[head+1-first]; r.Action != fleet.ActionRestore || r.Epoch != f.nodes["n2"].Trust().Epoch {
				f.t.Errorf("the line after the backup is %+v", r)
			}
		})
	}
}

func TestPausedRestoreHoldsWork(t *testing.T) {
	t.Parallel()
	withWindows(t, 1, 2, simulationOptions{}, func(f *windowFleet) {
		f.put("hourly", hourlyWindow())
		f.approach(1)
		c := f.client()
		f.crash("n3")
		command := f.mustSend(c)
		c.Close()
		b, _ := f.backup()
		f.crash("n1")
		f.restoreWith("n2", enrollment.RestoreOptions{Backup: b}, true)
		f.start("n3")
		time.Sleep(40 * time.Second)
		c = f.client()
		defer c.Close()
		plan, err := backups.PlanResume(f.t.Context(), c)
		if err != nil || len(plan.Changes) != 2 || len(f.history("hourly")) > 0 || f.ran(command, "n3") > 0 {
			f.t.Fatalf("plan %+v, %v; the window ran %d times, the command %d", plan, err, len(f.history("hourly")), f.ran(command, "n3"))
		}
		testcheck.NoError(f.t, backups.Resume(f.t.Context(), c))
		f.wait(time.Minute, "both run", func() bool { return len(f.history("hourly")) == 1 && f.ran(command, "n3") == 1 })
	})
}

func (f *windowFleet) rootChange() *rootkeys.Change {
	c, err := f.pinnedClient(nil)
	testcheck.NoError(f.t, err)
	return &rootkeys.Change{
		API: c, Now: f.now, Path: filepath.Join(f.dir, "next.key"), Warn: func([]fleet.Warning) {},
		Passphrase: func(bool) ([]byte, error) { return nil, nil }, Confirm: func(*rootkeys.Impact) error { return nil },
	}
}

// TestRootKeyChanges rotates twice and then replaces a lost key, while n5 is off for months.
func TestRootKeyChanges(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	withWindows(t, 3, 2, simulationOptions{}, func(f *windowFleet) {
		time.Sleep(5 * time.Second)
		b, _ := f.backup()
		_, stolen := f.rootKey()
		f.crash("n5")
		var change *rootkeys.Change
		finish := func(_ bool, err error) {
			testcheck.NoError(f.t, err)
			change.API.Close()
			testcheck.NoError(f.t, os.Rename(change.Path, filepath.Join(f.dir, "root.key")))
		}
		for range 2 {
			file, root := f.rootKey()
			change = f.rootChange()
			finish(change.Rotate(f.t.Context(), file, root))
		}
		for _, voter := range lostVoters {
			change = f.rootChange()
			if _, err := change.Replace(f.t.Context()); !errors.Is(err, rootkeys.ErrNotApproved) {
				f.t.Fatalf("without %s: %v", voter, err)
			}
			change.API.Close()
			confirmed, err := f.nodes[voter].localSocket().ConfirmRootKey(fleet.ConfirmRootKeyRequest{Key: change.Key().Text()})
			if n := f.nodes[voter]; err != nil || n.rootRecovery.Approve(n.self.Key()).Approval != nil {
				f.t.Fatalf("%+v is approved at once, or %v", confirmed, err)
			}
			f.advanceClocks(fleet.RootKeyWait)
			time.Sleep(20 * time.Second)
		}
		if messageOf(f.nodes["n4"].LocalStatus().Warnings, fleet.WarnRootKeyPending) == "" {
			f.t.Error("n4 does not warn")
		}
		change = f.rootChange()
		finish(change.Replace(f.t.Context()))

		// The restored voter has only certificates of the newest key.
		for _, name := range lostVoters {
			f.crash(name)
		}
		f.advanceClocks(100 * 24 * time.Hour)
		f.restore(b, "n4")
		f.start("n5")
		f.ready("n5")
		forged := *b.State().Trust()
		forged.Epoch, forged.Version = math.MaxUint32, math.MaxUint32
		raw, err := identity.SignTrust(stolen, forged)
		testcheck.NoError(f.t, err)
		f.nodes["n5"].trustStore.Offer(raw)
		if held := f.nodes["n5"].Trust(); held.Epoch != f.nodes["n4"].Trust().Epoch || held.Succession.Changes() != 3 {
			f.t.Errorf("n5 has epoch %d after %d changes", held.Epoch, held.Succession.Changes())
		}
		if f.nodes["n4"].StateMachine().Try(&entry.Trust{Stamp: 1, Trust: raw}).Err == nil {
			f.t.Error("the log accepts the first root key")
		}
		c := f.client()
		defer c.Close()
		f.started(c, "n5")
	})
}

// A restarted voter must know what it has applied before any leader can send it a snapshot.
func TestRestartedVoterKnowsItsState(t *testing.T) {
	t.Parallel()
	withWindows(t, 3, 0, simulationOptions{}, func(f *windowFleet) {
		var earlier bytes.Buffer
		testcheck.NoError(f.t, f.nodes["n2"].StateMachine().WriteState(&earlier))
		f.put("hourly", hourlyWindow())
		time.Sleep(time.Second)
		for _, name := range lostVoters {
			f.crash(name)
		}
		f.start("n2")
		time.Sleep(time.Second)
		if f.nodes["n2"].StateMachine().Restore(io.NopCloser(&earlier)) == nil {
			f.t.Error("the voter accepted a snapshot that undoes a change")
		}
	})
}

// A new voter must not sign until a voter other than the leader confirms its state, even after
// a restart.
func TestNewVoterNeedsSecondOpinion(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	withWindows(t, 3, 1, simulationOptions{}, func(f *windowFleet) {
		time.Sleep(5 * time.Second)
		differ, err := entry.Encode(&entry.Notes{Stamp: 1, Voter: f.id("n1"), Notes: []entry.Note{{Condition: "not in the leader's log", Value: "x"}}})
		testcheck.NoError(f.t, err)
		for _, name := range lostVoters {
			if fsm := f.nodes[name].StateMachine(); name != f.leader() {
				fsm.Apply(&raft.Log{Index: fsm.Applied(), Type: raft.LogCommand, Data: differ})
			}
		}
		c := f.client()
		defer c.Close()
		f.mustChange(c, f.sign(voterplan.PlanAddition(f.trust(c), [][]byte{f.candidate(c, "n4", false)}, f.keyOf)))
		signs := func() bool { return !f.nodes["n4"].voter.Load().QuorumKey().IsZero() }
		for _, restarted := range []string{"n4", "n2"} { // restarting n2 discards its injected entry, so it can confirm n4's state
			if time.Sleep(2 * crosscheck.MarkEvery); signs() {
				f.t.Fatal("n4 signs")
			}
			f.crash(restarted)
			f.start(restarted)
		}
		f.wait(2*crosscheck.MarkEvery, "n4 signs", signs)
	})
}

// A root key that replaced a lost key cannot decrypt the secrets in an older backup, so the
// restore requires --without-secrets.
func TestRestoreWithoutSecrets(t *testing.T) {
	t.Parallel()
	withWindows(t, 1, 1, simulationOptions{}, func(f *windowFleet) {
		time.Sleep(5 * time.Second)
		b, _ := f.backup()
		file, root := f.rootKey()
		change := f.rootChange()
		_, err := change.Rotate(f.t.Context(), file, root)
		testcheck.NoError(f.t, errors.Join(err, os.Rename(change.Path, file.Path)))
		f.crash("n1")
		f.crash("n2")
		o := enrollment.RestoreOptions{Backup: b, DataDir: f.data("n2"), Now: f.now, Dial: f.hosts["n2"].DialContext, Confirm: func(*enrollment.Recoverable) error { return nil }}
		o.File, o.Root = f.rootKey()
		o.File.Inherited = nil
		if _, err := enrollment.RestoreFleet(f.t.Context(), o); !strings.Contains(fleet.HintOf(err), "--without-secrets") {
			f.t.Fatalf("got %v, want a refusal that names the flag", err)
		}
		o.WithoutSecrets, f.cred.Addresses = true, []string{f.addr("n2")}
		_, err = enrollment.RestoreFleet(f.t.Context(), o)
		testcheck.NoError(f.t, err)
		f.start("n2")
		f.ready("n2")
		c, err := f.pinnedClient(nil)
		testcheck.NoError(f.t, err)
		defer c.Close()
		_, err = c.SecretKey(f.t.Context())
		testcheck.NoError(f.t, err)
	})
}
