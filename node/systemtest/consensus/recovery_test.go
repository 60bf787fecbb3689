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
	"fleet/node/sim"
	"fleet/node/spec/warning"
	"fleet/raftfsm/entry"
)

var lostVoters = []string{"n1", "n2", "n3"}

// pinnedClient opens a client with a previously seen trust.json pinned, as the CLI does.
func pinnedClient(f *sim.Fleet, seen []byte, addresses ...string) (*client.Client, error) {
	return client.Open(f.T.Context(), f.Credential, client.Options{
		Dial:      f.OperatorHost.DialContext,
		Now:       f.Now,
		Addresses: addresses,
		SeenTrust: seen,
		KeepTrust: func(fleet.PublicKey, *identity.Trust) {},
	})
}

// All three voters are lost, a backup is restored on n4, and the three return. Whoever has seen the
// new trust.json must fence them: another host, the new voter or a client.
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
				was, marks := b.State().Marks(), f.Nodes["n4"].CommittedState().Marks()
				if len(was) == 0 {
					f.T.Error("the backup has no marks of the voters, want some for the restore to drop")
				}
				if len(marks) > 0 {
					f.T.Errorf("%d of %d marks of the lost voters remain, want none", len(marks), len(was))
				}

				// The lost voters return. Unless n5 is there to tell them at their start, they elect a leader.
				proof := f.Nodes["n4"].Trust().Raw()
				f.Crash("n4")
				if by != "a host at their start" {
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
						f.T.Fatal("the client connected to a lost voter, want an error")
					}
				}
				time.Sleep(within)

				for _, name := range lostVoters {
					n := f.Nodes[name]
					if n.Voter() != nil {
						f.T.Errorf("%s is still a quorum member, want it fenced", name)
					}
					if ws := n.StatusReport.HostWarnings(); sim.WarningMessage(ws, warning.Fenced.Code) == "" {
						f.T.Errorf("%s warns of %+v, want %s", name, ws, warning.Fenced.Code)
					}
				}
			})
		})
	}
}

// Two people restore with copies of the root key, without knowing of each other. When the two new
// voters meet, exactly one must give way.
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
		f.Await(30*time.Second, "one voter is left", func() bool {
			return (f.Nodes["n2"].Voter() == nil) != (f.Nodes["n3"].Voter() == nil)
		})
	})
}

// TestRestoredTrail restores a scheduled backup that was taken while a notification still had
// undelivered audit lines. If the backup has the lines, delivery continues where it was; otherwise
// it skips them. In both cases, the next line records the restore.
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

			// The webhook is always busy, so the notification falls behind.
			f.Define(fleet.NotificationType, client.Change{
				DefineItem: fleet.DefineItem{Name: "ops"}, Content: []byte(`{"On":["audit"],"Webhook":{"URL":"` + busy.URL + `"}}`),
			})
			growTrail(f, 2*auditformat.SegmentLines+10)

			// Scheduling takes the first backup.
			dir := filepath.Join(f.Dir, "backups")
			testcheck.NoError(f.T, os.Mkdir(dir, 0o700))
			f.Call("ScheduleBackup", fleet.ScheduleBackupRequest{
				Name: "daily", Schedule: "rate(1 day)", Directory: dir, Keep: 1,
				Recipients: []string{key.Recipient().String()}, Audit: withAudit,
			}, nil)
			time.Sleep(10 * time.Second)

			f.Crash("n1")
			paths, err := filepath.Glob(filepath.Join(dir, "*"))
			testcheck.NoError(f.T, err)
			file, err := os.ReadFile(paths[0])
			testcheck.NoError(f.T, err)
			b, err := backup.Read(bytes.NewReader(file), key)
			testcheck.NoError(f.T, err)
			copyAudit := func(to io.Writer) error { return b.CopyAudit(to, bytes.NewReader(file), key) }
			f.RestoreWith("n2", enrollment.RestoreOptions{Backup: b, Audit: copyAudit}, false)

			head, sent, first := b.State().Audit().Seq, b.State().Delivery("ops").Seq, uint64(1)
			if sent == head {
				f.T.Fatalf("the notification has delivered all %d lines, want it behind", head)
			}
			if !withAudit {
				sent, first = head, head+1
			}
			if got := f.Nodes["n2"].CommittedState().Delivery("ops").Seq; got != sent {
				f.T.Errorf("the notification continues after line %d, want %d", got, sent)
			}

			time.Sleep(5 * time.Second)
			r, epoch := awaitSameTrail(f, first, "n2")[head+1-first], f.Nodes["n2"].Trust().Epoch
			if r.Action != fleet.ActionRestore || r.Epoch != epoch {
				f.T.Errorf("the line after the backup is %+v, want a restore in epoch %d", r, epoch)
			}
		})
	}
}

// A backup has a window that is about to open, and a command that n3 has yet to run. After a restore
// with paused automation, neither runs until the operator resumes.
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
		testcheck.NoError(f.T, err)
		if len(plan.Changes) != 2 {
			f.T.Fatalf("the plan to resume is %+v, want 2 changes: the window and the command", plan)
		}
		if windows, commands := len(f.Executions("hourly")), f.TimesRun(command, "n3"); windows > 0 || commands > 0 {
			f.T.Fatalf("the window ran %d times and the command %d times, want neither while paused", windows, commands)
		}

		testcheck.NoError(f.T, backups.Resume(f.T.Context(), c))
		f.Await(time.Minute, "both run", func() bool { return len(f.Executions("hourly")) == 1 && f.TimesRun(command, "n3") == 1 })
	})
}

// newRootChange prepares a change of the root key that asks no questions. The caller closes its API.
func newRootChange(f *sim.Fleet) *rootkeys.Change {
	c, err := pinnedClient(f, nil)
	testcheck.NoError(f.T, err)
	return &rootkeys.Change{
		API:        c,
		Now:        f.Now,
		Path:       filepath.Join(f.Dir, "next.key"),
		Warn:       func([]fleet.Warning) {},
		Passphrase: func(bool) ([]byte, error) { return nil, nil },
		Confirm:    func(*rootkeys.Impact) error { return nil },
	}
}

// TestRootKeyChanges rotates twice and then replaces a lost key, while n5 is off for months.
// n5 must follow all three changes, and nothing that the first key signs may be accepted.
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

		// Replacing a lost key needs the confirmation of every voter, and each counts only after a wait.
		for _, voter := range lostVoters {
			change = newRootChange(f)
			if _, err := change.Replace(f.T.Context()); !errors.Is(err, rootkeys.ErrNotApproved) {
				f.T.Fatalf("without the confirmation of %s, Replace returned %v, want %v", voter, err, rootkeys.ErrNotApproved)
			}
			change.API.Close()
			confirmed, err := f.Nodes[voter].LocalSocket().ConfirmRootKey(fleet.ConfirmRootKeyRequest{Key: change.Key().Text()})
			testcheck.NoError(f.T, err)
			if n := f.Nodes[voter]; n.RootRecovery.Approve(n.Self.Key()).Approval != nil {
				f.T.Fatalf("%s approves %+v at once, want it to wait %s", voter, confirmed, fleet.RootKeyWait)
			}
			f.AdvanceClocks(fleet.RootKeyWait)
			time.Sleep(20 * time.Second)
		}
		if ws := f.Nodes["n4"].LocalStatus().Warnings; sim.WarningMessage(ws, fleet.WarnRootKeyPending) == "" {
			f.T.Errorf("n4 warns of %+v, want %s", ws, fleet.WarnRootKeyPending)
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

		// Neither a host nor the log accepts a trust.json that the first key signed, however new it claims to be.
		forged := *b.State().Trust()
		forged.Epoch, forged.Version = math.MaxUint32, math.MaxUint32
		raw, err := identity.SignTrust(stolen, forged)
		testcheck.NoError(f.T, err)
		f.Nodes["n5"].TrustStore.Offer(raw)
		if held, want := f.Nodes["n5"].Trust(), f.Nodes["n4"].Trust().Epoch; held.Epoch != want || held.Succession.Changes() != 3 {
			f.T.Errorf("n5 has epoch %d after %d changes of the key, want %d after 3", held.Epoch, held.Succession.Changes(), want)
		}
		if f.Nodes["n4"].StateMachine().Try(&entry.Trust{Stamp: 1, Trust: raw}).Err == nil {
			f.T.Error("the log accepts a trust.json signed with the first root key, want an error")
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

		// n2 restarts alone, so no leader can tell it what is committed.
		for _, name := range lostVoters {
			f.Crash(name)
		}
		f.Start("n2")
		time.Sleep(time.Second)

		if f.Nodes["n2"].StateMachine().Restore(io.NopCloser(&earlier)) == nil {
			f.T.Error("the voter accepted a snapshot that undoes a change, want an error")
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

		// Make the followers' states differ from the leader's, so that neither can confirm it.
		differ, err := entry.Encode(&entry.Notes{
			Stamp: 1, Voter: f.ID("n1"), Notes: []entry.Note{{Condition: "not in the leader's log", Value: "x"}},
		})
		testcheck.NoError(f.T, err)
		for _, name := range lostVoters {
			if fsm := f.Nodes[name].StateMachine(); name != f.Leader() {
				fsm.Apply(&raft.Log{Index: fsm.Applied(), Type: raft.LogCommand, Data: differ})
			}
		}

		c := f.Client()
		defer c.Close()
		f.ChangeQuorum(c, planNewVoters(f, c, "n4"))

		// Restarting n4 changes nothing. Restarting n2 discards its injected entry, so it can confirm n4's state.
		signs := func() bool { return !f.Nodes["n4"].Voter().QuorumKey().IsZero() }
		for _, restarted := range []string{"n4", "n2"} {
			time.Sleep(2 * crosscheck.MarkEvery)
			if signs() {
				f.T.Fatalf("n4 signs before the restart of %s, want it to wait for a second opinion", restarted)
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

		// Without the inherited keys, the rotated key is like one that replaced a lost key.
		o := enrollment.RestoreOptions{
			Backup:  b,
			DataDir: f.DataDir("n2"),
			Now:     f.Now,
			Dial:    f.Hosts["n2"].DialContext,
			Confirm: func(*enrollment.Recoverable) error { return nil },
		}
		o.File, o.Root = f.RootKey()
		o.File.Inherited = nil
		if _, err := enrollment.RestoreFleet(f.T.Context(), o); !strings.Contains(fleet.HintOf(err), "--without-secrets") {
			f.T.Fatalf("got %v, want a refusal that names the flag", err)
		}

		// With the flag, the restore succeeds, and the fleet has a key for new secrets.
		o.WithoutSecrets = true
		f.Credential.Addresses = []string{f.Address("n2")}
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
