package backup

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"filippo.io/age"
	"github.com/hashicorp/raft"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/private"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/warning"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// testVoter is a voter with a backup directory, in virtual time.
type testVoter struct {
	*testFleet
	t         *testing.T
	key       *age.X25519Identity
	dir       string
	scheduler *Scheduler
	stop      func()
	nonce     byte
	index     uint64

	skew  atomic.Int64 // offset of the voter's clock
	votes atomic.Bool
	state atomic.Pointer[func(context.Context, io.Writer) error] // overrides the snapshot source if set
}

// simulate runs a test in virtual time, with a voter that runs a Scheduler.
func simulate(t *testing.T, test func(k *testVoter)) {
	synctest.Test(t, func(t *testing.T) {
		k := &testVoter{testFleet: newTestFleet(t), t: t, key: recipient(t), dir: filepath.Join(t.TempDir(), "backups"), index: 1}
		testcheck.NoError(t, os.Mkdir(k.dir, 0o700))
		k.votes.Store(true)
		k.scheduler = NewScheduler(SchedulerConfig{
			Self: k.node, Fleet: k.id, DataDir: t.TempDir(), Fstab: filepath.Join(t.TempDir(), "fstab"), Store: k.fsm.Store, Now: k.now,
			State: func(ctx context.Context, to io.Writer) error {
				if other := k.state.Load(); other != nil {
					return (*other)(ctx, to)
				}
				return k.fsm.WriteState(to)
			},
			Key:    func() (identity.PrivateKey, bool) { return k.voter, k.votes.Load() },
			Logger: slog.New(slog.DiscardHandler),
		})
		k.start()
		defer func() { k.stop() }() // also when the test skips or fails
		test(k)
	})
}

// start runs a new Scheduler, as a new agent process does.
func (k *testVoter) start() {
	k.scheduler = NewScheduler(k.scheduler.cfg)
	ctx, cancel := context.WithCancel(k.t.Context())
	done := make(chan error)
	go func() { done <- k.scheduler.Run(ctx) }()

	k.stop = func() {
		cancel()
		if err := <-done; err != nil {
			k.t.Error(err)
		}
	}
	synctest.Wait()
}

func (k *testVoter) now() time.Time { return time.Now().Add(time.Duration(k.skew.Load())) }

// apply applies a request signed by an operator, and waits for its effects.
func (k *testVoter) apply(operation string, req any, make func(entry.Authority) entry.Body) {
	k.t.Helper()
	b, err := json.Marshal(req)
	testcheck.NoError(k.t, err)
	k.nonce++
	k.index++
	proof := identity.SignProof(k.operator, identity.Proof{
		Fleet: k.id, Operator: first, Key: k.operator.Public().ID(), Operation: operation, Body: fleet.Sum(b),
		Nonce: [16]byte{k.nonce}, NotAfter: time.Now().Add(time.Minute).UnixNano(),
	})
	log, err := entry.Encode(make(entry.Authority{Stamp: time.Now().UnixNano(), Request: b, Proof: proof}))
	testcheck.NoError(k.t, err)
	if a := k.fsm.Apply(&raft.Log{Index: k.index, Data: log}).(raftfsm.Answer); a.Err != nil {
		k.t.Fatal(a.Err)
	}
	synctest.Wait()
}

func (k *testVoter) schedule(name, when string, edit func(*entry.ScheduleBackupV1)) {
	k.t.Helper()
	req := entry.ScheduleBackupV1{Name: name, Schedule: when, Directory: k.dir, Keep: 3, Recipients: []string{k.key.Recipient().String()}}
	if edit != nil {
		edit(&req)
	}
	k.apply("ScheduleBackup", req, func(a entry.Authority) entry.Body { return &entry.ScheduleBackup{Authority: a} })
}

// pass advances virtual time.
func (k *testVoter) pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

var madeAt = regexp.MustCompile(`^([0-9]{8}T[0-9]{6})Z\.[1-9][0-9]*\.backup$`)

// times returns the creation times of a schedule's backups, and checks that all are valid.
func (k *testVoter) times(name string) []string {
	k.t.Helper()
	listed, err := os.ReadDir(k.dir)
	testcheck.NoError(k.t, err)
	var all []string
	for _, e := range listed {
		rest, ours := strings.CutPrefix(e.Name(), name+"."+string(k.node)+".")
		made := madeAt.FindStringSubmatch(rest)
		if !ours || made == nil || !e.Type().IsRegular() {
			continue
		}
		all = append(all, made[1])
		f, err := os.Open(filepath.Join(k.dir, e.Name()))
		testcheck.NoError(k.t, err)
		if why, err := private.Exposed(f); why != "" || err != nil {
			k.t.Errorf("%s: %s, %v", e.Name(), why, err)
		}
		b, err := Read(f, k.key)
		if err != nil || b.Voter() != k.node || !b.SignerKnown() || b.SignedByOperator() || b.Signature.Operator != first {
			k.t.Errorf("%s: %v", e.Name(), err)
		}
		testcheck.NoError(k.t, f.Close())
	}
	return all
}

func (k *testVoter) want(name string, times ...string) {
	k.t.Helper()
	if got := k.times(name); !slices.Equal(got, times) {
		k.t.Errorf("%s: backups of %v, want %v", name, got, times)
	}
}

// warns checks that there is exactly one matching warning, or none if want is "".
func (k *testVoter) warns(want string) {
	k.t.Helper()
	ws := k.scheduler.Warnings()
	if want == "" && len(ws) > 0 || want != "" && (len(ws) != 1 || !strings.Contains(ws[0].Code+": "+ws[0].Message, want)) {
		k.t.Errorf("warnings %+v, want %q", ws, want)
	}
}

const (
	nightly = "cron(0 2 * * ? *)"
	day     = 24 * time.Hour
)

// TestScheduler runs a week of nightly backups. Virtual time starts on 2000-01-01.
func TestScheduler(t *testing.T) {
	simulate(t, func(k *testVoter) {
		ours := "nightly." + string(k.node) + ".19990101T020000Z.1.backup"
		foreign := []string{
			"notes.txt", "nightly.mi-00000000000000001.19990101T020000Z.1.backup", "weekly." + string(k.node) + ".19990101T020000Z.1.backup",
			ours + ".old", "nightly." + string(k.node) + ".1999.1.backup", "a-nightly." + string(k.node) + ".19990101T020000Z.1.backup",
			"nightly." + string(k.node) + ".19990101T020000Z.backup", "nightly." + string(k.node) + ".19990101T020000Z.01.backup",
		}
		for _, name := range foreign {
			testcheck.NoError(t, os.WriteFile(filepath.Join(k.dir, name), []byte("x"), 0o644))
		}
		testcheck.NoError(t, os.Symlink("notes.txt", filepath.Join(k.dir, ours)))
		k.pass(12 * time.Hour)
		k.schedule("nightly", nightly, nil)
		k.want("nightly", "20000101T120000") // a new schedule creates a backup immediately
		k.pass(12 * time.Hour)
		k.want("nightly", "20000101T120000")
		k.pass(2*time.Hour + time.Minute)
		k.want("nightly", "20000101T120000", "20000102T020000")
		k.pass(5 * day)
		k.want("nightly", "20000105T020000", "20000106T020000", "20000107T020000")
		k.warns("")
		got := k.scheduler.Statuses()
		if len(got) != 1 || got[0].Last.Format(time.RFC3339) != "2000-01-07T02:00:00Z" || !strings.HasPrefix(got[0].File, filepath.Join(k.dir, "nightly."+string(k.node)+".20000107T020000Z.")) {
			t.Errorf("kept: %+v", got)
		}
		for _, name := range append(foreign, ours) {
			if b, err := os.ReadFile(filepath.Join(k.dir, name)); string(b) != "x" || err != nil {
				t.Errorf("unrelated file %s was changed: %q, %v", name, b, err)
			}
		}
		// Replacing the schedule immediately creates a backup for the new recipient, and applies the new Keep.
		k.key = recipient(t)
		k.schedule("nightly", nightly, func(r *entry.ScheduleBackupV1) { r.Keep = 1 })
		k.want("nightly", "20000107T020100")
		// Removing the schedule keeps the existing backups.
		k.apply("ScheduleBackup", entry.ScheduleBackupV1{Name: "nightly", Remove: true}, func(a entry.Authority) entry.Body { return &entry.ScheduleBackup{Authority: a} })
		k.pass(2 * day)
		k.want("nightly", "20000107T020100")
		if got := k.scheduler.Statuses(); len(got) != 0 {
			t.Errorf("after the end: %+v", got)
		}
	})
}

// A backup that was missed while the host was down, or not a voter, is made later.
func TestSchedulerMissedBackup(t *testing.T) {
	simulate(t, func(k *testVoter) {
		k.schedule("nightly", nightly, nil)
		k.votes.Store(false)
		k.pass(9 * time.Hour)
		k.want("nightly", "20000101T000000")
		if got := k.scheduler.Statuses(); len(got) != 0 {
			t.Errorf("a host that does not vote has %+v", got)
		}
		k.votes.Store(true)
		k.pass(time.Minute)
		k.want("nightly", "20000101T000000", "20000101T090100")
		k.pass(day)
		k.want("nightly", "20000101T000000", "20000101T090100", "20000102T020000")
	})
}

// A clock jump can cause an extra backup, but never a missed one.
func TestSchedulerClockJumps(t *testing.T) {
	testcheck.Long(t)
	simulate(t, func(k *testVoter) {
		k.schedule("nightly", nightly, nil)
		k.pass(3 * day)
		k.want("nightly", "20000101T020000", "20000102T020000", "20000103T020000")
		k.skew.Store(int64(365 * day))
		k.pass(time.Hour)
		k.want("nightly", "20000102T020000", "20000103T020000", "20010103T000100")
		k.skew.Store(0)
		k.pass(day)
		k.want("nightly", "20000102T020000", "20000103T020000", "20000104T020000") // the future-dated backup was pruned first
		k.skew.Store(-int64(365 * day))
		k.pass(30 * time.Minute)
		k.want("nightly", "19990105T010100", "20000103T020000", "20000104T020000")
		k.pass(3 * day)
		k.want("nightly", "19990105T020000", "19990106T020000", "19990107T020000")
		k.skew.Store(0)
		k.pass(day)
		k.want("nightly", "19990107T020000", "20000108T013100", "20000108T020000")
		k.pass(30 * time.Minute)
		k.want("nightly", "20000108T013100", "20000108T020000", "20000109T020000")
		k.skew.Store(-int64(90 * time.Second)) // 02:00 occurs twice
		k.pass(time.Hour)
		k.want("nightly", "20000108T013100", "20000108T020000", "20000109T020000")
		k.warns("")
	})
}

// A truncated, emptied or deleted backup is re-created without pruning good ones.
func TestSchedulerCorruptFiles(t *testing.T) {
	testcheck.Long(t)
	simulate(t, func(k *testVoter) {
		k.schedule("nightly", nightly, nil)
		k.pass(2*day + time.Minute)
		k.want("nightly", "20000101T000000", "20000101T020000", "20000102T020000")
		newest := k.scheduler.Statuses()[0].File
		testcheck.NoError(t, os.Truncate(newest, 100))
		k.pass(time.Minute)
		k.want("nightly", "20000101T000000", "20000101T020000", "20000103T000200")
		newest = k.scheduler.Statuses()[0].File
		testcheck.NoError(t, os.Remove(newest))
		k.pass(time.Minute)
		k.want("nightly", "20000101T000000", "20000101T020000", "20000103T000300")
		older, err := filepath.Glob(filepath.Join(k.dir, "*.20000101T020000Z.*"))
		testcheck.NoError(t, err)
		testcheck.NoError(t, os.Truncate(older[0], 0))
		k.pass(2 * time.Hour)
		k.want("nightly", "20000101T000000", "20000103T000300", "20000103T020000")
		// A truncated backup stays invalid while no replacement can be made.
		broken := func(context.Context, io.Writer) error { return fleet.Errorf(fleet.NoQuorum, "no quorum") }
		k.state.Store(&broken)
		newest = k.scheduler.Statuses()[0].File
		testcheck.NoError(t, os.Truncate(newest, 100))
		k.pass(30 * time.Minute)
		k.warns("no quorum; the latest backup is from 2000-01-03T00:03:00Z")
		k.state.Store(nil)
		k.pass((backoffChecks + 1) * time.Minute)
		k.want("nightly", "20000101T000000", "20000103T000300", "20000103T023400")
		// Truncation is detected even if it happened while the host was down or not a voter.
		newest = k.scheduler.Statuses()[0].File
		k.votes.Store(false)
		k.pass(time.Minute)
		testcheck.NoError(t, os.Truncate(newest, 100))
		k.votes.Store(true)
		k.pass(time.Minute)
		k.want("nightly", "20000101T000000", "20000103T000300", "20000103T024600")
		// A crash leaves a partial file.
		partial := filepath.Join(k.dir, ".nightly."+string(k.node)+".partial")
		testcheck.NoError(t, os.WriteFile(partial, []byte("half"), 0o600))
		k.pass(day)
		k.want("nightly", "20000103T000300", "20000103T024600", "20000104T020000")
		if _, err := os.Lstat(partial); err == nil {
			t.Error("the partial file was not removed")
		}
	})
}

// Each failure is reported, leaves no partial file and deletes no old backup. Backups resume
// once the cause is fixed.
func TestSchedulerFailures(t *testing.T) {
	testcheck.Long(t)
	aside := ""
	away := func(k *testVoter) {
		aside = k.dir + ".aside"
		testcheck.NoError(t, os.Rename(k.dir, aside))
	}
	back := func(k *testVoter) {
		if err := os.Remove(k.dir); err != nil && !os.IsNotExist(err) {
			t.Fatal(err)
		}
		testcheck.NoError(t, os.Rename(aside, k.dir))
	}
	writes := func(f func(ctx context.Context, k *testVoter, to io.Writer) error) func(k *testVoter) {
		return func(k *testVoter) {
			state := func(ctx context.Context, to io.Writer) error { return f(ctx, k, to) }
			k.state.Store(&state)
		}
	}
	healthy := func(k *testVoter) { k.state.Store(nil) }
	for name, c := range map[string]struct {
		sabotage, fix func(*testVoter)
		want          string
		next          string // time of the first backup after the fix
	}{
		"no directory": {away, back, "BackupFailed: backup schedule nightly did not create a backup: there is no directory DIR", "20000102T030100"},
		"a link": {func(k *testVoter) {
			away(k)
			testcheck.NoError(t, os.Symlink(aside, k.dir))
		}, back, "is a symbolic link; the latest backup is from 2000-01-01T02:00:00Z", "20000102T030100"},
		"a file": {func(k *testVoter) {
			away(k)
			testcheck.NoError(t, os.WriteFile(k.dir, nil, 0o600))
		}, back, "is not a directory", "20000102T030100"},
		"open to all": {
			func(k *testVoter) { testcheck.NoError(t, os.Chmod(k.dir, 0o777)) }, func(k *testVoter) { testcheck.NoError(t, os.Chmod(k.dir, 0o700)) },
			"is writable by other users", "20000102T030100",
		},
		"no quorum": {writes(func(context.Context, *testVoter, io.Writer) error {
			return fleet.Errorf(fleet.NoQuorum, "no quorum: 1 of 3 voters can be reached from here")
		}), healthy, "no quorum: 1 of 3", "20000102T030100"},
		"half a state": {writes(func(_ context.Context, k *testVoter, to io.Writer) error {
			b := k.testFleet.state(t)
			_, err := to.Write(b[:len(b)-50])
			return err
		}), healthy, "unexpected EOF", "20000102T030600"},
		"another state": {writes(func(_ context.Context, _ *testVoter, to io.Writer) error {
			_, err := to.Write(newTestFleet(t).state(t))
			return err
		}), healthy, "restore snapshot", "20000102T030600"},
		"a server that is gone": {writes(func(ctx context.Context, _ *testVoter, _ io.Writer) error {
			<-time.After(90*time.Minute + time.Second)
			return fleet.Errorf(fleet.Unavailable, "gone")
		}), healthy, "BackupOverdue: backup schedule nightly did not create a backup: the backup has been running for more than 1h0m0s; the latest backup is from", "20000102T033100"},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(k *testVoter) {
				k.schedule("nightly", nightly, nil)
				k.pass(day)
				k.want("nightly", "20000101T000000", "20000101T020000")
				k.warns("")
				c.sabotage(k)
				k.pass(3*time.Hour + time.Second)
				k.warns(strings.ReplaceAll(c.want, "DIR", k.dir))
				c.fix(k)
				k.want("nightly", "20000101T000000", "20000101T020000")
				k.pass(time.Hour)
				k.want("nightly", "20000101T000000", "20000101T020000", c.next)
				k.warns("")
				if files, err := os.ReadDir(k.dir); err != nil || len(files) != 3 {
					t.Errorf("left: %v, %v", files, err)
				}
			})
		})
	}
}

// A hung file server blocks neither other directories nor shutdown.
func TestSchedulerHungDirectory(t *testing.T) {
	simulate(t, func(k *testVoter) {
		gone := make(chan struct{})
		k.t.Cleanup(func() {
			close(gone)
			synctest.Wait()
		})
		hang := func(context.Context, io.Writer) error {
			<-gone
			return fleet.Errorf(fleet.Unavailable, "gone")
		}
		k.state.Store(&hang)
		k.schedule("a", nightly, nil)
		k.schedule("b", nightly, nil)
		k.pass(2 * time.Hour)
		if ws := k.scheduler.Warnings(); len(ws) != 2 || ws[0].Code != warning.BackupOverdue.Code || ws[1].Code != warning.BackupOverdue.Code {
			t.Errorf("both hang: %+v", ws)
		}
		k.state.Store(nil)
		k.dir = t.TempDir()
		testcheck.NoError(t, os.Chmod(k.dir, 0o700))
		k.schedule("a", nightly, nil)
		k.apply("ScheduleBackup", entry.ScheduleBackupV1{Name: "b", Remove: true}, func(a entry.Authority) entry.Body { return &entry.ScheduleBackup{Authority: a} })
		k.pass((overdueChecks + 1) * time.Minute)
		k.want("a", "20000101T020000")
		k.warns("")
	})
}

// Lowering Keep frees space even if no new backup can be written.
func TestSchedulerLowerKeep(t *testing.T) {
	simulate(t, func(k *testVoter) {
		k.schedule("nightly", nightly, nil)
		k.pass(2 * day)
		k.want("nightly", "20000101T000000", "20000101T020000", "20000102T020000")
		full := func(context.Context, io.Writer) error { return syscall.ENOSPC }
		k.state.Store(&full)
		k.schedule("nightly", nightly, func(r *entry.ScheduleBackupV1) { r.Keep = 1 })
		k.want("nightly", "20000102T020000")
		k.warns("the disk is full")
	})
}

// These schedules can never work on this host.
func TestSchedulerInvalidSchedules(t *testing.T) {
	for name, c := range map[string]struct {
		edit func(k *testVoter, r *entry.ScheduleBackupV1)
		want string
	}{
		"in the data directory": {func(k *testVoter, r *entry.ScheduleBackupV1) { r.Directory = k.scheduler.cfg.DataDir }, "is inside this host's data directory"},
		"below it, by a link": {func(k *testVoter, r *entry.ScheduleBackupV1) {
			testcheck.NoError(k.t, os.Mkdir(filepath.Join(k.scheduler.cfg.DataDir, "b"), 0o700))
			testcheck.NoError(k.t, os.Symlink(k.scheduler.cfg.DataDir, filepath.Join(k.dir, "link")))
			r.Directory = filepath.Join(k.dir, "link", "b")
		}, "is inside this host's data directory"},
		"syntax of another release": {func(_ *testVoter, r *entry.ScheduleBackupV1) { r.Schedule = "sometimes(often)" }, "invalid schedule"},
		"a key of another release":  {func(_ *testVoter, r *entry.ScheduleBackupV1) { r.Recipients = []string{"age1new"} }, "not an age public key"},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(k *testVoter) {
				k.schedule("nightly", nightly, func(r *entry.ScheduleBackupV1) { c.edit(k, r) })
				k.warns(c.want)
				k.pass(day)
				k.warns(c.want)
				if files, err := filepath.Glob(filepath.Join(k.scheduler.cfg.DataDir, "*", "*")); err != nil || len(files) > 0 {
					t.Errorf("written: %v, %v", files, err)
				}
			})
		})
	}
}

// Several schedules are due at once in one directory, and one of them hangs.
func TestSchedulerManySchedules(t *testing.T) {
	testcheck.Long(t)
	simulate(t, func(k *testVoter) {
		for _, name := range []string{"a", "a-b", "b"} {
			k.schedule(name, nightly, nil)
		}
		k.schedule("often", "rate(1 hour)", func(r *entry.ScheduleBackupV1) { r.Keep = 2 })
		k.pass(day + 10*time.Second)
		for _, name := range []string{"a", "a-b", "b"} {
			k.want(name, "20000101T000000", "20000101T020000")
		}
		k.want("often", "20000101T230000", "20000102T000000")
		k.warns("")
	})
}

// A schedule stops when its operator loses permission, so that a revoked operator or stolen
// key does not keep receiving backups.
func TestSchedulerRevokedOperator(t *testing.T) {
	simulate(t, func(k *testVoter) {
		k.schedule("nightly", nightly, nil)
		txn := k.fsm.Store().Write()
		txn.RevokeOperator(&state.FormerOperator{Operator: *k.fsm.Store().Operator(first), Ended: time.Now().UnixNano(), Index: 9})
		txn.Commit()
		k.pass(2 * day)
		k.want("nightly", "20000101T000000")
		k.warns("was signed by ada@desk, whose key was revoked or has expired")
	})
}

// TestReread checks that silent disk corruption is detected.
func TestReread(t *testing.T) {
	dir, err := os.OpenRoot(t.TempDir())
	testcheck.NoError(t, err)
	defer dir.Close()
	testcheck.NoError(t, dir.WriteFile("a", []byte("what"), 0o600))
	sum := fleet.Sum([]byte("what"))
	testcheck.NoError(t, ReadBack(dir.Open, "a", sum))
	testcheck.NoError(t, dir.WriteFile("a", bytes.Repeat([]byte{0}, 4), 0o600))
	if err := ReadBack(dir.Open, "a", sum); fleet.KindOf(err) != fleet.Corrupt {
		t.Errorf("zeroed file: %v", err)
	}
}

func TestParseRecipients(t *testing.T) {
	classic, err := age.GenerateX25519Identity()
	testcheck.NoError(t, err)
	hybrid, err := age.GenerateHybridIdentity()
	testcheck.NoError(t, err)
	a, b := classic.Recipient().String(), hybrid.Recipient().String()
	for _, lines := range []string{a, b, a + "\n" + a, "# both\r\n" + b + "\r\n"} {
		if _, err := ParseRecipients(lines); err != nil {
			t.Errorf("%.20s: %v", lines, err)
		}
	}
	if _, err := ParseRecipients(a + "\n" + b); err == nil || !strings.Contains(err.Error(), "these recipients cannot be combined") {
		t.Errorf("unusable schedule: %v", err)
	}
}
