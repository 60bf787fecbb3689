package upgrade

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/protocol/upgradeorder"
	"fleet/node/system/service"
)

const command = fleet.CommandID("00000000-0000-4000-8000-000000000001")

var (
	oldText = []byte("the old program")
	newText = []byte("the new program")
)

// manager is a fake service manager that records restarts and the guard's command.
type manager struct {
	service.UpgradeManager // methods that are not overridden are never called
	dir                    string

	mu              sync.Mutex // guards what follows
	facts           string     // the new binary's version output
	askErr          error
	runsErr         error
	guardErr        error
	statusFailures  int // number of Status calls that fail
	restartFailures int // number of Restart calls that fail
	ends            int
	log             []string
	guarded         []string // nil: no guard
	restarts        int
	hang            bool
}

func (m *manager) CheckMainPID(context.Context, int) error  { return m.runsErr }
func (m *manager) Program() string                          { return filepath.Join(m.dir, "fleet") }
func (m *manager) AllowToRun(context.Context, string) error { return nil }
func (m *manager) Output(ctx context.Context, args ...string) ([]byte, error) {
	if m.hang {
		<-ctx.Done()
		return nil, errors.New("killed")
	}
	return []byte(m.facts), m.askErr
}

func (m *manager) Guard(_ context.Context, args []string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.guarded = args
	return m.guardErr
}

func (m *manager) Unguard(context.Context) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.guarded = nil
	return nil
}

func (m *manager) Status(context.Context) (service.Status, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.statusFailures > 0 {
		m.statusFailures--
		return service.Status{}, errors.New("systemd: no answer")
	}
	return service.Status{Restarts: m.ends}, nil
}

func (m *manager) Restart(context.Context) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.restartFailures > 0 {
		m.restartFailures--
		return errors.New("systemd: no answer")
	}
	m.restarts++
	return nil
}

func (m *manager) Logs(context.Context, int) ([]string, error) { return m.log, nil }

// host is a machine that runs the old binary.
type host struct {
	t *testing.T
	*manager
	self     fleet.Digest
	data     string
	fetched  int
	send     []byte
	alone    func(context.Context) (func(), error)
	signers  []fleet.PublicKey
	level    uint32
	released int
	turn     sync.Mutex
	out      bytes.Buffer
}

func newHost(t *testing.T) *host {
	t.Helper()
	h := &host{t: t, manager: &manager{dir: t.TempDir()}, data: t.TempDir(), self: fleet.Sum(oldText), send: newText}
	h.facts = fmt.Sprintf(`{"Version":"2.0.0","Platform":%q,"DataDirs":["1"]}`, upgradeorder.ThisPlatform())
	h.alone = func(context.Context) (func(), error) { return func() { h.released++ }, nil }
	testcheck.NoError(t, os.WriteFile(h.Program(), oldText, 0o755))
	return h
}

func order() upgradeorder.Order {
	return upgradeorder.Order{
		Programs: []upgradeorder.Program{{Platform: upgradeorder.ThisPlatform(), Digest: fleet.Sum(newText), Size: int64(len(newText))}},
		Version:  "2.0.0", Healthy: time.Minute, Patience: time.Minute,
	}
}

// run runs the step until it ends or asks for a restart.
func (h *host) run(o upgradeorder.Order, n int) error {
	h.t.Helper()
	ctx, cancel := context.WithCancel(h.t.Context())
	defer cancel()
	s := Step{
		Command: fleet.CommandID(fmt.Sprintf("00000000-0000-4000-8000-%012d", n)), Attempt: 1,
		Fleet: "f", Self: h.self, Version: "1.0.0", Platform: upgradeorder.ThisPlatform(), DataDir: h.data, Format: "1", Signers: h.signers, Level: h.level,
		Manager: func() (service.UpgradeManager, error) { return h.manager, nil },
		Fetch: func(_ context.Context, _ upgradeorder.Order, _ upgradeorder.Program, take func(io.Reader) error) error {
			h.fetched++
			return take(bytes.NewReader(h.send))
		},
		Turn: &h.turn, Alone: h.alone, Restart: cancel, Now: time.Now, Log: slog.New(slog.DiscardHandler), Out: &h.out,
	}
	return s.Run(ctx, o)
}

func (h *host) inPlace() string {
	h.t.Helper()
	b, err := os.ReadFile(h.Program())
	testcheck.NoError(h.t, err)
	return string(b)
}

func (h *host) record() *Record {
	h.t.Helper()
	r, err := Load(h.data)
	testcheck.NoError(h.t, err)
	return r
}

// In a successful upgrade, the binary is swapped, started and confirmed. The step then
// succeeds when the new binary runs it again.
func TestUpgrade(t *testing.T) {
	h := newHost(t)
	if err := h.run(order(), 1); !errors.Is(err, ErrRestarting) {
		t.Fatalf("first run: %v", err)
	}
	if h.inPlace() != string(newText) || h.released != 1 {
		t.Fatalf("in place: %q, released %d times", h.inPlace(), h.released)
	}
	if b, err := os.ReadFile(h.Program() + service.PreviousSuffix); err != nil || !bytes.Equal(b, oldText) {
		t.Fatalf("previous: %q, %v", b, err)
	}
	if want := []string{h.Program() + service.PreviousSuffix, GuardCommand, h.data}; strings.Join(h.guarded, " ") != strings.Join(want, " ") {
		t.Errorf("guard %q, want %q", h.guarded, want)
	}
	if r := h.record(); r.Stage != Pending || r.From.Version != "1.0.0" || r.To.Version != "2.0.0" {
		t.Errorf("record %+v", r)
	}
	h.self = fleet.Sum(newText)
	prove, err := Begin(h.data, h.self, time.Now())
	if err != nil || !prove {
		t.Fatalf("the new binary: needs confirmation %t, %v", prove, err)
	}
	confirmed, err := Confirm(h.data, h.self, time.Now())
	if err != nil || !confirmed {
		t.Fatalf("confirmed %t, %v", confirmed, err)
	}
	if err := h.run(order(), 1); err != nil {
		t.Errorf("second run: %v", err)
	}
	if !strings.Contains(h.out.String(), "took the place of 1.0.0") {
		t.Errorf("output %q", h.out.String())
	}
	if err := h.run(order(), 2); err != nil || h.fetched != 1 {
		t.Errorf("another command for the same binary: %v, fetched %d times", err, h.fetched)
	}
}

// A rejected upgrade changes neither the binary nor the record, and starts no guard.
func TestRefusals(t *testing.T) {
	big := bytes.Repeat([]byte("x"), len(newText))
	tests := []struct {
		name string
		do   func(h *host, o *upgradeorder.Order)
		want string
	}{
		{"no binary for this platform", func(_ *host, o *upgradeorder.Order) { o.Programs[0].Platform = "plan9/mips" }, "no binary for " + upgradeorder.ThisPlatform()},
		{"not run by the manager", func(h *host, _ *upgradeorder.Order) {
			h.runsErr = fleet.Errorf(fleet.Unavailable, "not started by systemd")
		}, "not started by systemd"},
		{"installed binary was replaced", func(h *host, _ *upgradeorder.Order) {
			testcheck.NoError(h.t, os.WriteFile(h.Program(), []byte("other"), 0o755))
		}, "is not the running binary"},
		{"other bytes", func(h *host, _ *upgradeorder.Order) { h.send = big }, "does not match the requested binary"},
		{"too short", func(h *host, _ *upgradeorder.Order) { h.send = newText[:3] }, "bytes short"},
		{"too long", func(h *host, _ *upgradeorder.Order) { h.send = append(bytes.Clone(newText), 'x') }, "larger than the requested binary"},
		{"another platform in the file", func(h *host, _ *upgradeorder.Order) {
			h.facts = `{"Version":"2.0.0","Platform":"plan9/mips","DataDirs":["1"]}`
		}, "it is for"},
		{"another version", func(h *host, _ *upgradeorder.Order) {
			h.facts = strings.Replace(h.facts, "2.0.0", "2.0.1", 1)
		}, "expected 2.0.0"},
		{"no fleet", func(h *host, _ *upgradeorder.Order) { h.facts = "hello" }, "version output is not that of fleet"},
		{"another data directory", func(h *host, _ *upgradeorder.Order) { h.facts = strings.Replace(h.facts, `["1"]`, `["2","3"]`, 1) }, "reads data directories of format 2, 3"},
		{"a voter, and a lower feature level", func(h *host, _ *upgradeorder.Order) {
			h.level = 9
			h.facts = strings.Replace(h.facts, `"DataDirs"`, `"FeatureLevel":8,"DataDirs"`, 1)
		}, "2.0.0 does not support feature level 9, so it cannot read this voter's log"},
		{"a voter, and a release that does not report its level", func(h *host, o *upgradeorder.Order) {
			h.level = 8
			o.Version = "0.5.0"
			h.facts = strings.Replace(h.facts, "2.0.0", "0.5.0", 1)
		}, "0.5.0 does not support feature level 8"},
		{"exits at once", func(h *host, _ *upgradeorder.Order) { h.askErr = errors.New("exit code 1") }, "does not start"},
		{"noexec", func(h *host, _ *upgradeorder.Order) { h.askErr = errors.New("permission denied") }, "noexec"},
		{"hangs", func(h *host, _ *upgradeorder.Order) { h.hang = true }, "did not print its version within"},
		{"never alone", func(h *host, _ *upgradeorder.Order) {
			h.alone = func(ctx context.Context) (func(), error) { <-ctx.Done(); return nil, context.Cause(ctx) }
		}, "other commands were still running"},
		{"not signed", func(h *host, _ *upgradeorder.Order) {
			h.signers = []fleet.PublicKey{identity.KeyFromSeed([32]byte{1}).Public()}
		}, "not signed by"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h, o := newHost(t), order()
				tt.do(h, &o)
				before := h.inPlace()
				err := h.run(o, 1)
				if err == nil || !strings.Contains(err.Error(), tt.want) {
					t.Errorf("got %v, want %q", err, tt.want)
				}
				if h.inPlace() != before || h.record() != nil || h.guarded != nil {
					t.Errorf("changed: %q, %+v, guard %q", h.inPlace(), h.record(), h.guarded)
				}
				if _, err := os.Stat(h.Program() + newSuffix); !errors.Is(err, os.ErrNotExist) {
					t.Errorf("the new binary was not removed: %v", err)
				}
			})
		})
	}
}

// An unwritable directory is a local error, so no other source is tried.
func TestReadOnly(t *testing.T) {
	if os.Geteuid() == 0 {
		t.Skip("root may write everywhere")
	}
	h := newHost(t)
	testcheck.NoError(t, os.Chmod(h.dir, 0o555))
	defer func() { testcheck.NoError(t, os.Chmod(h.dir, 0o755)) }()
	if err := h.run(order(), 1); !IsDiskError(err) || fleet.KindOf(err) != fleet.Denied {
		t.Errorf("got %v", err)
	}
}

// Disk errors name their cause, and no other source is tried.
func TestDisk(t *testing.T) {
	for _, tt := range []struct {
		err  error
		kind fleet.Kind
		want string
	}{
		{syscall.ENOSPC, fleet.TooLarge, "no disk space left in /usr/bin"},
		{syscall.EDQUOT, fleet.TooLarge, "no disk space left in /usr/bin"},
		{syscall.EROFS, fleet.Unavailable, "/usr/bin is read-only"},
		{syscall.EACCES, fleet.Denied, "may not write to /usr/bin"},
		{syscall.EIO, fleet.Other, "input/output error"},
	} {
		err := installation{"/usr/bin/fleet"}.wrapDiskError("write", &os.PathError{Op: "write", Path: "x", Err: tt.err})
		if !IsDiskError(err) || fleet.KindOf(err) != tt.kind || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%v: %v of kind %s", tt.err, err, fleet.KindOf(err))
		}
	}
	if err := (installation{"/usr/bin/fleet"}).wrapDiskError("write", nil); err != nil {
		t.Errorf("nil error became %v", err)
	}
}

// If the guard does not start, nothing changes, and the result reports that even after a restart.
func TestNoGuard(t *testing.T) {
	h := newHost(t)
	h.guardErr = errors.New("systemd: no")
	for range 2 {
		if err := h.run(order(), 1); err == nil || !strings.Contains(err.Error(), "systemd: no") {
			t.Fatalf("got %v", err)
		}
		if h.inPlace() != string(oldText) || h.record().Stage != RolledBack {
			t.Fatalf("in place %q, record %+v", h.inPlace(), h.record())
		}
	}
	h.guardErr = nil
	if err := h.run(order(), 2); !errors.Is(err, ErrRestarting) {
		t.Errorf("another try by another command: %v", err)
	}
}

// guard runs the guard concurrently with do, in virtual time.
func (h *host) guard(do func()) error {
	ended := make(chan error, 1)
	go func() {
		g := Guard{DataDir: h.data, Manager: h.manager, Ready: func() error { return nil }, Now: time.Now, Log: slog.New(slog.DiscardHandler)}
		ended <- g.Run(h.t.Context())
	}()
	synctest.Wait()
	do()
	return <-ended
}

func TestGuard(t *testing.T) {
	tests := []struct {
		name   string
		do     func(h *host)
		back   bool
		reason string
		within time.Duration
	}{
		{"confirmed", func(h *host) {
			time.Sleep(10 * time.Second)
			_, err := Confirm(h.data, fleet.Sum(newText), time.Now())
			testcheck.NoError(h.t, err)
		}, false, "", 12 * time.Second},
		{"crash loop", func(h *host) {
			h.manager.log = []string{
				"2026-11-26T10:00:00+0000 web1 fleet[123]: the store is damaged", "2026-11-26T10:00:00+0000 web1 systemd[1]: fleet.service: Failed"}
			for range 4 { // the first exit is the old binary's
				time.Sleep(5 * time.Second)
				h.mu.Lock()
				h.ends++
				h.mu.Unlock()
			}
		}, true, "exited 3 times without becoming healthy; last log message: the store is damaged", 25 * time.Second},
		{"never healthy", func(*host) {}, true, "did not reach the quorum within 1m0s", 95 * time.Second},
		{"replaced by hand", func(h *host) { testcheck.NoError(h.t, os.WriteFile(h.Program(), []byte("by hand"), 0o755)) }, true, "is not the new one", 95 * time.Second},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := newHost(t)
				if err := h.run(order(), 1); !errors.Is(err, ErrRestarting) {
					t.Fatal(err)
				}
				began := time.Now()
				testcheck.NoError(t, h.guard(func() { tt.do(h) }))
				if took := time.Since(began); took > tt.within {
					t.Errorf("it took %s", took)
				}
				if h.guarded != nil {
					t.Error("the guard's service is still there")
				}
				r := h.record()
				if (r.Stage == RolledBack) != tt.back || !strings.Contains(r.Reason, tt.reason) {
					t.Errorf("record %+v", r)
				}
				if !tt.back {
					return
				}
				if h.restarts != 1 {
					t.Errorf("%d restarts", h.restarts)
				}
				want := string(oldText)
				if tt.name == "replaced by hand" {
					want = "by hand"
				}
				if h.inPlace() != want {
					t.Errorf("in place: %q", h.inPlace())
				}
				// The new binary confirms too late, and the step reports the rollback.
				if confirmed, err := Confirm(h.data, fleet.Sum(newText), time.Now()); err != nil || confirmed {
					t.Errorf("confirmed %t, %v", confirmed, err)
				}
				if err := h.run(order(), 1); err == nil || !strings.Contains(err.Error(), tt.reason) || h.fetched != 1 {
					t.Errorf("the step then: %v, fetched %d times", err, h.fetched)
				}
			})
		})
	}
}

// The guard retries failed calls to the service manager, and ignores restarts from before the upgrade.
func TestGuardRetries(t *testing.T) {
	t.Run("status", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			h := newHost(t)
			if err := h.run(order(), 1); !errors.Is(err, ErrRestarting) {
				t.Fatal(err)
			}
			h.statusFailures, h.ends = 1, 7 // restarts from before the upgrade
			if err := h.guard(func() {
				time.Sleep(10 * time.Second)
				_, err := Confirm(h.data, fleet.Sum(newText), time.Now())
				testcheck.NoError(t, err)
			}); err != nil || h.record().Stage != Done {
				t.Errorf("%v, record %+v", err, h.record())
			}
		})
	})
	t.Run("restart", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			h := newHost(t)
			if err := h.run(order(), 1); !errors.Is(err, ErrRestarting) {
				t.Fatal(err)
			}
			h.restartFailures = 3
			err := h.guard(func() {})
			if err != nil { // the service manager would restart the process
				err = h.guard(func() {})
			}
			if err != nil || h.restarts != 1 || h.record().Stage != RolledBack || h.inPlace() != string(oldText) {
				t.Errorf("%v, %d restarts, %q, record %+v", err, h.restarts, h.inPlace(), h.record())
			}
		})
	})
}

func TestGuardSurvivesReadErrors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHost(t)
		if err := h.run(order(), 1); !errors.Is(err, ErrRestarting) {
			t.Fatal(err)
		}

		err := h.guard(func() {
			// A directory in the record's place makes reads fail, even for root.
			path := filepath.Join(h.data, RecordFile)
			testcheck.NoError(t, os.Rename(path, path+".saved"))
			testcheck.NoError(t, os.Mkdir(path, 0o700))
			time.Sleep(3 * guardPoll)
			synctest.Wait()
			testcheck.NoError(t, os.Remove(path))
			testcheck.NoError(t, os.Rename(path+".saved", path))
		})
		if err != nil || h.record().Stage != RolledBack {
			t.Errorf("error %v, stage %v; want a rollback", err, h.record().Stage)
		}
	})
}

// fullDisk makes writing the record fail, until the returned function is called.
func (h *host) fullDisk() (room func()) {
	h.t.Helper()
	tmp := filepath.Join(h.data, RecordFile+".tmp")
	testcheck.NoError(h.t, os.Mkdir(tmp, 0o700))
	return func() { testcheck.NoError(h.t, os.Remove(tmp)) }
}

// If the record cannot be written, the old binary is still restored, and started once.
func TestGuardOnAFullDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHost(t)
		if err := h.run(order(), 1); !errors.Is(err, ErrRestarting) {
			t.Fatal(err)
		}
		room := h.fullDisk()
		if err := h.guard(func() {
			time.Sleep(10 * time.Minute)
			h.mu.Lock()
			restarts := h.restarts
			h.mu.Unlock()
			if restarts != 1 || h.inPlace() != string(oldText) {
				t.Errorf("%d restarts, in place %q", restarts, h.inPlace())
			}
			room()
		}); err != nil || h.restarts != 1 || h.record().Stage != RolledBack || !strings.Contains(h.record().Reason, "did not reach the quorum within") {
			t.Errorf("%v, %d restarts, record %+v", err, h.restarts, h.record())
		}
	})
}

// A second upgrade does not disturb one that is in progress.
func TestConcurrentUpgrades(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHost(t)
		first, second := order(), order()
		var other error
		h.alone = func(context.Context) (func(), error) {
			h.alone = func(context.Context) (func(), error) { // same behavior as the runner
				return nil, fleet.Errorf(fleet.Conflict, "another exclusive command is running or waiting on this host")
			}
			other = h.run(second, 2)
			return func() {}, nil
		}
		if err := h.run(first, 1); !errors.Is(err, ErrRestarting) || h.inPlace() != string(newText) {
			t.Errorf("the first: %v, in place %q", err, h.inPlace())
		}
		if fleet.KindOf(other) != fleet.Conflict {
			t.Errorf("the second: %v", other)
		}
	})
}

// A power failure at any point leaves a complete binary installed, and the upgrade then
// reaches a final stage.
func TestPowerCut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHost(t)
		if err := h.run(order(), 1); !errors.Is(err, ErrRestarting) {
			t.Fatal(err)
		}
		// Before the swap: the record is written, and the old binary is still installed.
		testcheck.NoError(t, installation{h.Program()}.rollBack())
		prove, err := Begin(h.data, fleet.Sum(oldText), time.Now())
		if err != nil || prove || h.record().Stage != RolledBack {
			t.Errorf("before the exchange: prove %t, %v, %+v", prove, err, h.record())
		}
		if err := h.guard(func() {}); err != nil || h.guarded != nil || h.restarts != 0 {
			t.Errorf("its guard: %v, %q, %d restarts", err, h.guarded, h.restarts)
		}
		// After the swap, without a guard: the new binary rolls itself back.
		if err := h.run(order(), 2); !errors.Is(err, ErrRestarting) {
			t.Fatal(err)
		}
		for range maxTries {
			if prove, err := Begin(h.data, fleet.Sum(newText), time.Now()); err != nil || !prove {
				t.Fatalf("prove %t, %v", prove, err)
			}
		}
		if _, err := Begin(h.data, fleet.Sum(newText), time.Now()); err == nil || !strings.Contains(err.Error(), "the upgrade was rolled back") {
			t.Fatalf("after %d starts: %v", maxTries, err)
		}
		if h.inPlace() != string(oldText) || h.record().Stage != RolledBack {
			t.Errorf("in place %q, %+v", h.inPlace(), h.record())
		}
	})
}

func TestSigned(t *testing.T) {
	a, b := identity.KeyFromSeed([32]byte{1}), identity.KeyFromSeed([32]byte{2})
	id := fleet.IDOf(a.Public())
	p := upgradeorder.Program{Platform: upgradeorder.ThisPlatform(), Digest: fleet.Sum(newText), Size: int64(len(newText))}
	sign := func(k identity.PrivateKey, of fleet.ID, d fleet.Digest, size int64) []byte {
		s, err := identity.SignFile(k, identity.FileSignature{Fleet: of, Operator: "builder", Digest: d, Size: size})
		testcheck.NoError(t, err)
		return s
	}
	good := sign(a, id, p.Digest, p.Size)
	tests := []struct {
		name       string
		signatures [][]byte
		signers    []fleet.PublicKey
		ok         bool
	}{
		{"no signers required", nil, nil, true},
		{"one of one", [][]byte{good}, []fleet.PublicKey{a.Public()}, true},
		{"one of two", [][]byte{good}, []fleet.PublicKey{a.Public(), b.Public()}, false},
		{"two of two", [][]byte{sign(b, id, p.Digest, p.Size), good}, []fleet.PublicKey{a.Public(), b.Public()}, true},
		{"another's", [][]byte{sign(b, id, p.Digest, p.Size)}, []fleet.PublicKey{a.Public()}, false},
		{"another file", [][]byte{sign(a, id, fleet.Sum(oldText), p.Size)}, []fleet.PublicKey{a.Public()}, false},
		{"another size", [][]byte{sign(a, id, p.Digest, 1)}, []fleet.PublicKey{a.Public()}, false},
		{"another fleet", [][]byte{sign(a, fleet.IDOf(b.Public()), p.Digest, p.Size)}, []fleet.PublicKey{a.Public()}, false},
		{"damaged", [][]byte{append(bytes.Clone(good), '!')}, []fleet.PublicKey{a.Public()}, false},
	}
	for _, tt := range tests {
		if err := upgradeorder.CheckSigned(p, id, tt.signatures, tt.signers); (err == nil) != tt.ok {
			t.Errorf("%s: %v", tt.name, err)
		}
	}
}

func TestOrder(t *testing.T) {
	o := order()
	o.Sources = []fleet.NodeID{"mi-0123456789abcdef0"}
	o.Signatures = [][]byte{[]byte(`{"a":1}`)}
	back, err := upgradeorder.ParseOrder(o.Parameters())
	if err != nil || fmt.Sprint(back) != fmt.Sprint(o) {
		t.Errorf("got %+v, %v, want %+v", back, err, o)
	}
	if size, named := upgradeorder.FindProgramSize(o.Parameters(), fleet.Sum(newText)); !named || size != int64(len(newText)) {
		t.Error("the order does not name its binary")
	}
	if _, named := upgradeorder.FindProgramSize(o.Parameters(), fleet.Sum(oldText)); named {
		t.Error("the order names another binary")
	}
	digest := fleet.Sum(newText).String()
	for _, bad := range []map[string][]string{
		{},
		{"programs": {"linux/amd64 " + digest + " 0"}},
		{"programs": {"linux/amd64 " + digest + " 99999999999"}},
		{"programs": {"linux/amd64 " + digest + " 007"}},
		{"programs": {"linux/amd64 " + strings.ToUpper(digest) + " 7"}},
		{"programs": {"linux " + digest + " 7"}},
		{"programs": {"linux/amd64 " + digest + " 7", "linux/amd64 " + digest + " 7"}},
		{"programs": {"linux/amd64 " + digest + " 7"}, "sources": {"web1"}},
		{"programs": {"linux/amd64 " + digest + " 7"}, "healthyWithin": {"1"}},
		{"programs": {"linux/amd64 " + digest + " 7"}, "waitForCommands": {"-1"}},
	} {
		if o, err := upgradeorder.ParseOrder(bad); err == nil {
			t.Errorf("%q: read as %+v", bad, o)
		}
	}
	if _, err := upgradeorder.ParseInputs(map[string]any{"programs": []any{"linux/amd64 " + digest + " 7"}, "more": "x"}); err == nil {
		t.Error("an unknown input was accepted")
	}
}

// A copy of the old binary on the PATH becomes a link to the new one.
func TestRelinkCopies(t *testing.T) {
	dir := t.TempDir()
	file := func(name, text string) string {
		path := filepath.Join(dir, name)
		testcheck.NoError(t, os.WriteFile(path, []byte(text), 0o755))
		return path
	}
	defer func(was []string) { shadowPaths = was }(shadowPaths)
	program, old, other := file("program", "new"), file("old", "old"), file("other", "of another hand")
	shadowPaths = []string{old, other, filepath.Join(dir, "absent")}
	r := &Record{
		Command: "00000000-0000-4000-8000-000000000001", Attempt: 1, Program: program, Previous: program + ".previous", Began: 1, Healthy: 60,
		From: Build{"1.0.0", fleet.Sum([]byte("old")).String()}, To: Build{"1.1.0", fleet.Sum([]byte("new")).String()}, Stage: Pending,
	}
	for _, tt := range []struct {
		stage Stage
		finds string
	}{{Pending, "old"}, {Done, "new"}, {Done, "new"}} {
		r.Stage = tt.stage
		testcheck.NoError(t, errors.Join(save(dir, r), RelinkCopies(dir)))
		for path, want := range map[string]string{old: tt.finds, other: "of another hand"} {
			if b, err := os.ReadFile(path); err != nil || string(b) != want {
				t.Errorf("%s, %s: %q, %v, want %q", tt.stage, path, b, err, want)
			}
		}
	}
}

func TestRecordGolden(t *testing.T) {
	r := &Record{
		Command: command, Attempt: 1, From: Build{"1.0.0", fleet.Sum(oldText).String()}, To: Build{"2.0.0", fleet.Sum(newText).String()},
		Program: "/usr/bin/fleet", Previous: "/usr/bin/fleet.previous", Stage: RolledBack, Began: 1764150000, Ended: 1764150100, Healthy: 180, Tries: 2, Quorum: true,
		Reason: "it ended 3 times before it was well",
	}
	b, err := r.Encode()
	testcheck.NoError(t, err)
	const golden = "testdata/upgrade.json"
	if *testcheck.Update {
		testcheck.NoError(t, os.MkdirAll("testdata", 0o755))
		testcheck.NoError(t, os.WriteFile(golden, b, 0o644))
	}
	want, err := os.ReadFile(golden)
	testcheck.NoError(t, err)
	if !bytes.Equal(b, want) {
		t.Errorf("got\n%s\nwant\n%s", b, want)
	}
	back, err := ParseRecord(want)
	if err != nil || *back != *r {
		t.Errorf("read back %+v, %v", back, err)
	}
	for _, change := range [][2]string{
		{`"format": 1`, `"format": 2`}, {`"stage": "back"`, `"stage": "gone"`}, {`/usr/bin/fleet"`, `fleet"`},
		{`"tries"`, `"trials"`}, {string(command), "x"}, {fleet.Sum(oldText).String(), "00"}, {"}", ""},
	} {
		if r, err := ParseRecord([]byte(strings.Replace(string(want), change[0], change[1], 1))); fleet.KindOf(err) != fleet.Corrupt {
			t.Errorf("%q: %+v, %v", change, r, err)
		}
	}
}

func FuzzParseRecord(f *testing.F) {
	b, err := os.ReadFile("testdata/upgrade.json")
	if err != nil {
		f.Fatal(err)
	}
	f.Add(b)
	f.Fuzz(func(t *testing.T, b []byte) {
		r, err := ParseRecord(b)
		if err != nil {
			return
		}
		again, err := r.Encode()
		if err != nil {
			t.Fatal(err)
		}
		if back, err := ParseRecord(again); err != nil || len(r.Reason) <= maxReason && *back != *r {
			t.Errorf("%+v became %+v, %v", r, back, err)
		}
	})
}

func FuzzParseProgram(f *testing.F) {
	f.Add("linux/amd64 " + fleet.Sum(newText).String() + " 27574858")
	f.Fuzz(func(t *testing.T, s string) {
		if p, err := upgradeorder.ParseProgram(s); err == nil && p.String() != s {
			t.Errorf("%q became %q", s, p)
		}
	})
}

// Inspect recognizes the test binary as a fleet binary for this platform.
func TestInspect(t *testing.T) {
	self, err := os.Executable()
	testcheck.NoError(t, err)
	digest, err := DigestOf(self)
	testcheck.NoError(t, err)
	if p, err := upgradeorder.Inspect(self); err != nil || p.Platform != upgradeorder.ThisPlatform() || p.Digest != digest {
		t.Errorf("this test: %+v, %v", p, err)
	}
	goTool, err := exec.LookPath("go")
	if err == nil { // a Go binary that is not fleet
		if p, err := upgradeorder.Inspect(goTool); err == nil || !strings.Contains(err.Error(), "not fleet") {
			t.Errorf("%s: %+v, %v", goTool, p, err)
		}
	}
	dir := t.TempDir()
	for name, content := range map[string]string{
		"empty": "", "short": "x", "script": "#!/bin/sh\necho\n", "cut.elf": "\x7fELF\x02\x01\x01", "cut.exe": "MZ\x00\x00", "cut.mach": "\xcf\xfa\xed\xfe\x00",
	} {
		p := filepath.Join(dir, name)
		testcheck.NoError(t, os.WriteFile(p, []byte(content), 0o755))
		if got, err := upgradeorder.Inspect(p); fleet.KindOf(err) != fleet.Invalid {
			t.Errorf("%s: %+v, %v", name, got, err)
		}
	}
	if _, err := upgradeorder.Inspect(dir); err == nil {
		t.Error("a directory was accepted as a binary")
	}
}

// The service starts the old binary again from another path. The rollback must not leave the new one
// installed, or it would run unguarded once that override is removed.
func TestRollbackRestoresBinaryThatNeverStarted(t *testing.T) {
	h := newHost(t)
	if err := h.run(order(), 1); !errors.Is(err, ErrRestarting) {
		t.Fatalf("the step returned %v, want ErrRestarting", err)
	}

	_, err := Begin(h.data, fleet.Sum(oldText), time.Now())

	testcheck.NoError(t, err)
	if stage, installed := h.record().Stage, h.inPlace(); stage != RolledBack || installed != string(oldText) {
		t.Errorf("got stage %q with %q installed, want %q with %q", stage, installed, RolledBack, oldText)
	}
}

func TestNewBinaryAbandonsItsUpgrade(t *testing.T) {
	h := newHost(t)
	if err := h.run(order(), 1); !errors.Is(err, ErrRestarting) {
		t.Fatalf("the step returned %v, want ErrRestarting", err)
	}
	testcheck.NoError(t, Abandon(h.data, fleet.Sum([]byte("another binary")), time.Now(), "not its upgrade"))

	err := Abandon(h.data, fleet.Sum(newText), time.Now(), "the fleet is too old")

	if !errors.Is(err, ErrRolledBack) {
		t.Errorf("got %v, want ErrRolledBack", err)
	}
	if r, installed := h.record(), h.inPlace(); r.Stage != RolledBack || r.Reason != "the fleet is too old" || installed != string(oldText) {
		t.Errorf("got %+v with %q installed, want a rollback with the reason", r, installed)
	}
}

// A new binary has exited, and the reason for its rollback quotes the line of its log that explains why.
func TestLastMessage(t *testing.T) {
	crash := []string{
		"T web1 fleet[1]: started",
		"T web1 fleet[1]: panic: feature level 8, this release supports 7",
		"T web1 fleet[1]: goroutine 7 [running]:",
		"T web1 fleet[1]:         sync/waitgroup.go:238 +0x73",
		"T web1 systemd[1]: fleet.service: Failed",
	}
	for name, tc := range map[string]struct {
		log  []string
		want string
	}{
		"a crash":                {crash, "panic: feature level 8, this release supports 7"},
		"an error after a crash": {append(crash[:len(crash):len(crash)], "T web1 fleet[2]: the port is in use"), "the port is in use"},
		"no line from fleet":     {crash[len(crash)-1:], ""},
	} {
		if got := lastMessage(tc.log); got != tc.want {
			t.Errorf("%s: got %q, want %q", name, got, tc.want)
		}
	}
}
