package consensus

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
	"fleet/node/sim"
	"fleet/node/spec/warning"
	"fleet/raftfsm/entry"
)

var lostVoters = []string{"n1", "n2", "n3"}

// pinnedClient opens a client with a previously seen trust.json pinned, as the CLI does.
func pinnedClient(f *sim.Fleet, seen []byte, addresses ...string) (*client.Client, error) {
	return client.Open(f.T.Context(), f.Credential, client.Options{
		Dial: f.OperatorHost.DialContext, Now: f.Now, Addresses: addresses, SeenTrust: seen, KeepTrust: func(fleet.PublicKey, *identity.Trust) {},
	})
}

func TestLostVotersAreFenced(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	for _, by := range []string{"a host at their start", "a host", "the new voter", "a client"} {
		t.Run(by, func(t *testing.T) {
			sim.Run(t, 3, 2, sim.Options{}, func(f *sim.Fleet) {
				time.Sleep(70 * time.Second)
				b, _ := f.Backup()
				for _, name := range lostVoters {
					f.Crash(name)
				}
				f.Restore(b, "n4")
				f.Await(5*time.Second, "n5 follows", func() bool { return f.Nodes["n5"].Trust().HasVoter(f.ID("n4")) })
				if was, marks := b.State().Marks(), f.Nodes["n4"].CommittedState().Marks(); len(was) == 0 || len(marks) > 0 {
					f.T.Errorf("%d of %d marks of the lost voters remain", len(marks), len(was))
				}
				proof := f.Nodes["n4"].Trust().Raw()
				if f.Crash("n4"); by != "a host at their start" {
					f.Crash("n5")
				}
				for _, name := range lostVoters {
					f.Start(name)
				}
				within := time.Duration(0)
				if f.Nodes["n5"] == nil {
					f.AwaitLeader()
					within = 15 * time.Second
				}
				switch by {
				case "a host":
					f.Start("n5")
				case "the new voter":
					f.Start("n4")
				case "a client":
					f.Credential.Operator = "added-later"
					if _, err := pinnedClient(f, proof, f.Address("n1")); err == nil {
						f.T.Fatal("the client accepted a lost voter")
					}
				}
				time.Sleep(within)
				for _, name := range lostVoters {
					if n := f.Nodes[name]; n.Voter() != nil || sim.WarningMessage(n.StatusReport.HostWarnings(), warning.Fenced.Code) == "" {
						f.T.Errorf("%s is not fenced", name)
					}
				}
			})
		})
	}
}

// Two people restore with copies of the root key, without knowing of each other.
func TestRestoredTwice(t *testing.T) {
	t.Parallel()
	sim.Run(t, 1, 2, sim.Options{}, func(f *sim.Fleet) {
		b, _ := f.Backup()
		path := filepath.Join(f.Dir, "root.key")
		key, err := os.ReadFile(path)
		testcheck.NoError(f.T, err)
		f.Crash("n1")
		f.Crash("n3")
		f.Restore(b, "n2")
		f.Crash("n2")
		testcheck.NoError(f.T, os.WriteFile(path, key, 0o600))
		f.Start("n3")
		f.Restore(b, "n3")
		f.Start("n2")
		f.Await(30*time.Second, "one voter is left", func() bool { return (f.Nodes["n2"].Voter() == nil) != (f.Nodes["n3"].Voter() == nil) })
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
		sim.Run(t, 1, 1, sim.Options{}, func(f *sim.Fleet) {
			key, err := age.GenerateX25519Identity()
			testcheck.NoError(f.T, err)
			time.Sleep(5 * time.Second)
			f.Define(fleet.NotificationType, client.Change{
				DefineItem: fleet.DefineItem{Name: "ops"}, Content: []byte(`{"On":["audit"],"Webhook":{"URL":"` + busy.URL + `"}}`),
			})
			growTrail(f, 2*auditformat.SegmentLines+10)
			dir := filepath.Join(f.Dir, "backups")
			testcheck.NoError(f.T, os.Mkdir(dir, 0o700))
			f.Call("ScheduleBackup", fleet.ScheduleBackupRequest{
				Name: "daily", Schedule: "rate(1 day)", Directory: dir, Keep: 1, Recipients: []string{key.Recipient().String()}, Audit: withAudit,
			}, nil)
			time.Sleep(10 * time.Second)
			f.Crash("n1")
			paths, err := filepath.Glob(filepath.Join(dir, "*"))
			testcheck.NoError(f.T, err)
			file, err := os.ReadFile(paths[0])
			testcheck.NoError(f.T, err)
			b, err := backup.Read(bytes.NewReader(file), key)
			testcheck.NoError(f.T, err)
			f.RestoreWith("n2", enrollment.RestoreOptions{Backup: b, Audit: func(to io.Writer) error { return b.CopyAudit(to, bytes.NewReader(file), key) }}, false)
			head, sent, first := b.State().Audit().Seq, b.State().Delivery("ops").Seq, uint64(1)
			if sent == head {
				f.T.Fatal("the notification is not behind")
			} else if !withAudit {
				sent, first = head, head+1
			}
			if got := f.Nodes["n2"].CommittedState().Delivery("ops").Seq; got != sent {
				f.T.Errorf("the notification continues after line %d, want %d", got, sent)
			}
			time.Sleep(5 * time.Second)
			if r := awaitSameTrail(f, first, "n2")[head+1-first]; r.Action != fleet.ActionRestore || r.Epoch != f.Nodes["n2"].Trust().Epoch {
				f.T.Errorf("the line after the backup is %+v", r)
			}
		})
	}
}

func TestPausedRestoreHoldsWork(t *testing.T) {
	t.Parallel()
	sim.Run(t, 1, 2, sim.Options{}, func(f *sim.Fleet) {
		f.CreateWindow("hourly", sim.HourlyWindow())
		f.JumpBeforeHour(1)
		c := f.Client()
		f.Crash("n3")
		command := f.Send(c)
		c.Close()
		b, _ := f.Backup()
		f.Crash("n1")
		f.RestoreWith("n2", enrollment.RestoreOptions{Backup: b}, true)
		f.Start("n3")
		time.Sleep(40 * time.Second)
		c = f.Client()
		defer c.Close()
		plan, err := backups.PlanResume(f.T.Context(), c)
		if err != nil || len(plan.Changes) != 2 || len(f.Executions("hourly")) > 0 || f.TimesRun(command, "n3") > 0 {
			f.T.Fatalf("plan %+v, %v; the window ran %d times, the command %d", plan, err, len(f.Executions("hourly")), f.TimesRun(command, "n3"))
		}
		testcheck.NoError(f.T, backups.Resume(f.T.Context(), c))
		f.Await(time.Minute, "both run", func() bool { return len(f.Executions("hourly")) == 1 && f.TimesRun(command, "n3") == 1 })
	})
}

func newRootChange(f *sim.Fleet) *rootkeys.Change {
	c, err := pinnedClient(f, nil)
	testcheck.NoError(f.T, err)
	return &rootkeys.Change{
		API: c, Now: f.Now, Path: filepath.Join(f.Dir, "next.key"), Warn: func([]fleet.Warning) {},
		Passphrase: func(bool) ([]byte, error) { return nil, nil }, Confirm: func(*rootkeys.Impact) error { return nil },
	}
}

// TestRootKeyChanges rotates twice and then replaces a lost key, while n5 is off for months.
func TestRootKeyChanges(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	sim.Run(t, 3, 2, sim.Options{}, func(f *sim.Fleet) {
		time.Sleep(5 * time.Second)
		b, _ := f.Backup()
		_, stolen := f.RootKey()
		f.Crash("n5")
		var change *rootkeys.Change
		finish := func(_ bool, err error) {
			testcheck.NoError(f.T, err)
			change.API.Close()
			testcheck.NoError(f.T, os.Rename(change.Path, filepath.Join(f.Dir, "root.key")))
		}
		for range 2 {
			file, root := f.RootKey()
			change = newRootChange(f)
			finish(change.Rotate(f.T.Context(), file, root))
		}
		for _, voter := range lostVoters {
			change = newRootChange(f)
			if _, err := change.Replace(f.T.Context()); !errors.Is(err, rootkeys.ErrNotApproved) {
				f.T.Fatalf("without %s: %v", voter, err)
			}
			change.API.Close()
			confirmed, err := f.Nodes[voter].LocalSocket().ConfirmRootKey(fleet.ConfirmRootKeyRequest{Key: change.Key().Text()})
			if n := f.Nodes[voter]; err != nil || n.RootRecovery.Approve(n.Self.Key()).Approval != nil {
				f.T.Fatalf("%+v is approved at once, or %v", confirmed, err)
			}
			f.AdvanceClocks(fleet.RootKeyWait)
			time.Sleep(20 * time.Second)
		}
		if sim.WarningMessage(f.Nodes["n4"].LocalStatus().Warnings, fleet.WarnRootKeyPending) == "" {
			f.T.Error("n4 does not warn")
		}
		change = newRootChange(f)
		finish(change.Replace(f.T.Context()))

		// The restored voter has only certificates of the newest key.
		for _, name := range lostVoters {
			f.Crash(name)
		}
		f.AdvanceClocks(100 * 24 * time.Hour)
		f.Restore(b, "n4")
		f.Start("n5")
		f.AwaitReady("n5")
		forged := *b.State().Trust()
		forged.Epoch, forged.Version = math.MaxUint32, math.MaxUint32
		raw, err := identity.SignTrust(stolen, forged)
		testcheck.NoError(f.T, err)
		f.Nodes["n5"].TrustStore.Offer(raw)
		if held := f.Nodes["n5"].Trust(); held.Epoch != f.Nodes["n4"].Trust().Epoch || held.Succession.Changes() != 3 {
			f.T.Errorf("n5 has epoch %d after %d changes", held.Epoch, held.Succession.Changes())
		}
		if f.Nodes["n4"].StateMachine().Try(&entry.Trust{Stamp: 1, Trust: raw}).Err == nil {
			f.T.Error("the log accepts the first root key")
		}
		c := f.Client()
		defer c.Close()
		f.SendAndAwaitRunning(c, "n5")
	})
}

// A restarted voter must know what it has applied before any leader can send it a snapshot.
func TestRestartedVoterKnowsItsState(t *testing.T) {
	t.Parallel()
	sim.Run(t, 3, 0, sim.Options{}, func(f *sim.Fleet) {
		var earlier bytes.Buffer
		testcheck.NoError(f.T, f.Nodes["n2"].StateMachine().WriteState(&earlier))
		f.CreateWindow("hourly", sim.HourlyWindow())
		time.Sleep(time.Second)
		for _, name := range lostVoters {
			f.Crash(name)
		}
		f.Start("n2")
		time.Sleep(time.Second)
		if f.Nodes["n2"].StateMachine().Restore(io.NopCloser(&earlier)) == nil {
			f.T.Error("the voter accepted a snapshot that undoes a change")
		}
	})
}

// A new voter must not sign until a voter other than the leader confirms its state, even after
// a restart.
func TestNewVoterNeedsSecondOpinion(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	sim.Run(t, 3, 1, sim.Options{}, func(f *sim.Fleet) {
		time.Sleep(5 * time.Second)
		differ, err := entry.Encode(&entry.Notes{Stamp: 1, Voter: f.ID("n1"), Notes: []entry.Note{{Condition: "not in the leader's log", Value: "x"}}})
		testcheck.NoError(f.T, err)
		for _, name := range lostVoters {
			if fsm := f.Nodes[name].StateMachine(); name != f.Leader() {
				fsm.Apply(&raft.Log{Index: fsm.Applied(), Type: raft.LogCommand, Data: differ})
			}
		}
		c := f.Client()
		defer c.Close()
		f.ChangeQuorum(c, f.SignPlan(voterplan.PlanAddition(f.Trust(c), [][]byte{f.Candidate(c, "n4", false)}, f.AgentKey)))
		signs := func() bool { return !f.Nodes["n4"].Voter().QuorumKey().IsZero() }
		for _, restarted := range []string{"n4", "n2"} { // restarting n2 discards its injected entry, so it can confirm n4's state
			if time.Sleep(2 * crosscheck.MarkEvery); signs() {
				f.T.Fatal("n4 signs")
			}
			f.Crash(restarted)
			f.Start(restarted)
		}
		f.Await(2*crosscheck.MarkEvery, "n4 signs", signs)
	})
}

// A root key that replaced a lost key cannot decrypt the secrets in an older backup, so the
// restore requires --without-secrets.
func TestRestoreWithoutSecrets(t *testing.T) {
	t.Parallel()
	sim.Run(t, 1, 1, sim.Options{}, func(f *sim.Fleet) {
		time.Sleep(5 * time.Second)
		b, _ := f.Backup()
		file, root := f.RootKey()
		change := newRootChange(f)
		_, err := change.Rotate(f.T.Context(), file, root)
		testcheck.NoError(f.T, errors.Join(err, os.Rename(change.Path, file.Path)))
		f.Crash("n1")
		f.Crash("n2")
		o := enrollment.RestoreOptions{Backup: b, DataDir: f.DataDir("n2"), Now: f.Now, Dial: f.Hosts["n2"].DialContext, Confirm: func(*enrollment.Recoverable) error { return nil }}
		o.File, o.Root = f.RootKey()
		o.File.Inherited = nil
		if _, err := enrollment.RestoreFleet(f.T.Context(), o); !strings.Contains(fleet.HintOf(err), "--without-secrets") {
			f.T.Fatalf("got %v, want a refusal that names the flag", err)
		}
		o.WithoutSecrets, f.Credential.Addresses = true, []string{f.Address("n2")}
		_, err = enrollment.RestoreFleet(f.T.Context(), o)
		testcheck.NoError(f.T, err)
		f.Start("n2")
		f.AwaitReady("n2")
		c, err := pinnedClient(f, nil)
		testcheck.NoError(f.T, err)
		defer c.Close()
		_, err = c.SecretKey(f.T.Context())
		testcheck.NoError(f.T, err)
	})
}
