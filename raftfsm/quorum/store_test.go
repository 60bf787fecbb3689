package quorum

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

// idleListener is a listener that never accepts a connection.
type idleListener struct{ closed chan struct{} }

func (l idleListener) Accept() (net.Conn, error) { <-l.closed; return nil, net.ErrClosed }
func (l idleListener) Close() error              { close(l.closed); return nil }
func (l idleListener) Addr() net.Addr            { return &net.TCPAddr{} }

// openDir opens a store on disk as the only voter would.
func openDir(t *testing.T, dir string, self fleet.NodeID) (*Quorum, *registers, error) {
	t.Helper()
	fsm := newRegisters()
	timing := FastTiming
	timing.Heartbeat, timing.Lease = 50*time.Millisecond, 40*time.Millisecond
	q, err := Open(Config{
		Dir: dir, Self: self, FSM: fsm, Listener: idleListener{make(chan struct{})}, Timing: timing,
		Dial:   func(context.Context, fleet.NodeID) (net.Conn, error) { return nil, errors.New("nobody there") },
		Fatal:  func(err error) { t.Errorf("Fatal: %v", err) },
		Logger: slog.New(slog.DiscardHandler),
	})
	return q, fsm, err
}

// waitReady waits in real time until q is the ready leader.
func waitReady(t *testing.T, q *Quorum) {
	t.Helper()
	deadline := time.After(20 * time.Second)
	for {
		term, changed := q.leadership()
		if term != 0 {
			return
		}
		select {
		case <-changed:
		case <-deadline:
			t.Fatal("the only voter does not lead")
		}
	}
}

func closeQuorum(t *testing.T, q *Quorum) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	if err := q.Close(ctx); err != nil {
		t.Errorf("Close: %v", err)
	}
}

// madeStore returns a cleanly closed store with some entries, and its expected state.
func madeStore(t *testing.T, entries int) (dir string, want string) {
	t.Helper()
	dir = filepath.Join(t.TempDir(), "quorum")
	testcheck.NoError(t, Create(dir, true, nodeID(1)))
	q, fsm, err := openDir(t, dir, nodeID(1))
	testcheck.NoError(t, err)
	waitReady(t, q)
	var group sync.WaitGroup
	for i := range entries { // propose concurrently to batch the disk writes
		group.Go(func() {
			if _, err := q.Propose(t.Context(), set(fmt.Sprint("k", i%10), strings.Repeat(fmt.Sprint(i, " "), 10+i%500))); err != nil {
				t.Error(err)
			}
		})
	}
	group.Wait()
	want = fmt.Sprint(fsm.all())
	closeQuorum(t, q)
	return dir, want
}

func copyDir(t *testing.T, from string) string {
	t.Helper()
	to := filepath.Join(t.TempDir(), "quorum")
	testcheck.NoError(t, os.CopyFS(to, os.DirFS(from)))
	return to
}

// A store keeps its state across restarts, and only its owner can read it.
func TestReopen(t *testing.T) {
	dir, want := madeStore(t, 50)

	for range 3 {
		q, fsm, err := openDir(t, dir, nodeID(1))
		testcheck.NoError(t, err)
		waitReady(t, q)
		if got := fmt.Sprint(fsm.all()); got != want {
			t.Errorf("after reopening %s, want %s", got, want)
		}
		closeQuorum(t, q)
	}

	for _, name := range []string{uuidFile, boltFile} {
		info, err := os.Stat(filepath.Join(dir, name))
		if err != nil || info.Mode().Perm() != 0o600 {
			t.Errorf("%s: mode %v, %v; want 0600", name, info.Mode(), err)
		}
	}
	if info, err := os.Stat(dir); err != nil || info.Mode().Perm() != 0o700 {
		t.Errorf("%s: mode %v, %v; want 0700", dir, info.Mode(), err)
	}
}

// Create makes a store once, despite leftovers of a crash. Open neither creates a store nor shares one.
func TestCreate(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "quorum")
	if err := os.MkdirAll(filepath.Join(dir+".new", "left"), 0o700); err != nil { // left over from a crash
		t.Fatal(err)
	}
	testcheck.NoError(t, Create(dir, false, nodeID(1)))
	if err := Create(dir, false, nodeID(1)); fleet.KindOf(err) != fleet.Conflict {
		t.Errorf("a second time: %v, want conflict", err)
	}

	// Without bootstrap, the host waits to be added to a cluster.
	q, _, err := openDir(t, dir, nodeID(1))
	testcheck.NoError(t, err)
	if servers, err := q.Servers(); err != nil || len(servers) != 0 {
		t.Errorf("without bootstrap: servers %v, %v; want none", servers, err)
	}
	if _, err := q.Propose(t.Context(), set("k", 1)); fleet.KindOf(err) != fleet.NoQuorum {
		t.Errorf("Propose without a quorum: %v, want no quorum", err)
	}

	if _, _, err := openDir(t, dir, nodeID(1)); fleet.KindOf(err) != fleet.Conflict || !strings.Contains(err.Error(), "already running") {
		t.Errorf("opened while it is open: %v, want conflict", err)
	}
	closeQuorum(t, q)
	if _, _, err := openDir(t, filepath.Join(t.TempDir(), "none"), nodeID(1)); fleet.KindOf(err) != fleet.NotFound {
		t.Errorf("no store: %v, want not found", err)
	}
}

// TestMark pins the format of store.uuid.
func TestMark(t *testing.T) {
	testcheck.Golden(t, "store.uuid.golden", storeIDContent([16]byte{1, 2, 3}, nodeID(1)))
}

// A corrupt store is rejected with a clear error before bbolt can crash on it.
func TestDamage(t *testing.T) {
	whole, _ := madeStore(t, 300)
	other := filepath.Join(t.TempDir(), "other")
	testcheck.NoError(t, Create(other, true, nodeID(2)))
	twin := filepath.Join(t.TempDir(), "twin") // another store of the same host
	testcheck.NoError(t, Create(twin, true, nodeID(1)))

	// Ways to damage a copy of the store.
	file := func(change func(b []byte) []byte) func(*testing.T, string) {
		return func(t *testing.T, dir string) {
			path := filepath.Join(dir, boltFile)
			b, err := os.ReadFile(path)
			testcheck.NoError(t, err)
			testcheck.NoError(t, os.WriteFile(path, change(b), 0o600))
		}
	}
	page := os.Getpagesize()
	cut := func(size func(int) int) func(*testing.T, string) {
		return file(func(b []byte) []byte { return b[:size(used(b))] })
	}
	zero := func(from, to int) func(*testing.T, string) {
		return file(func(b []byte) []byte { clear(b[from:to]); return b })
	}
	take := func(t *testing.T, dir, from, name string) {
		b, err := os.ReadFile(filepath.Join(from, name))
		testcheck.NoError(t, err)
		testcheck.NoError(t, os.WriteFile(filepath.Join(dir, name), b, 0o600))
	}

	for _, test := range []struct {
		name    string
		do      func(t *testing.T, dir string)
		wantErr string
	}{
		{"raft.db of no bytes", file(func([]byte) []byte { return nil }), "empty"},
		{"raft.db missing", func(t *testing.T, dir string) { remove(t, dir, boltFile) }, "no such file"},
		{"raft.db of zeros", file(func(b []byte) []byte { clear(b); return b }), "meta page 0"},
		{"raft.db of one page", cut(func(int) int { return page }), "meta page 1"},
		{"cut to half", cut(func(n int) int { return n / 2 }), "truncated"},
		{"cut at an odd place", cut(func(n int) int { return n - 777 }), "truncated"},
		{"cut by a page", cut(func(n int) int { return n - page }), "truncated"},
		{"meta 0 of zeros", zero(0, page), "meta page 0"},
		{"meta 1 of zeros", zero(page, 2*page), "meta page 1"},
		{"both metas of zeros", zero(0, 2*page), "meta page 0"},
		{"meta 1 is a copy of meta 0", file(func(b []byte) []byte { copy(b[page:2*page], b[:page]); return b }), "meta page 1"},
		{"bit of the commit number", file(func(b []byte) []byte { b[16+48] ^= 2; return b }), "is corrupt"},

		{"store.uuid missing", func(t *testing.T, dir string) { remove(t, dir, uuidFile) }, "store.uuid is missing"},
		{"store.uuid empty", func(t *testing.T, dir string) {
			testcheck.NoError(t, os.WriteFile(filepath.Join(dir, uuidFile), nil, 0o600))
		}, "store.uuid is corrupt"},
		{"all of another host", func(t *testing.T, dir string) {
			take(t, dir, other, boltFile)
			take(t, dir, other, uuidFile)
		}, "belongs to host"},
		{"raft.db of another host", func(t *testing.T, dir string) { take(t, dir, other, boltFile) }, "belong to different stores"},
		{"raft.db made anew for this host", func(t *testing.T, dir string) { take(t, dir, twin, boltFile) }, "belong to different stores"},
		{"raft.db made by bbolt", func(t *testing.T, dir string) {
			remove(t, dir, boltFile)
			s, err := raftboltdb.New(raftboltdb.Options{Path: filepath.Join(dir, boltFile), BoltOptions: &bbolt.Options{NoFreelistSync: true}})
			testcheck.NoError(t, err)
			testcheck.NoError(t, errors.Join(s.Set([]byte("x"), []byte("y")), s.Close()))
		}, "belong to different stores"},

		{"the log's beginning is gone and no snapshot has it", func(t *testing.T, dir string) {
			change(t, dir, func(s *stores) error { return s.logs.DeleteRange(1, 10) })
		}, "starts at entry 11"},
		{"a hole in the log", func(t *testing.T, dir string) {
			change(t, dir, func(s *stores) error { return s.logs.DeleteRange(20, 20) })
		}, "log entry 20"},
		{"an entry without a checksum", func(t *testing.T, dir string) {
			change(t, dir, func(s *stores) error { return s.logs.StoreLog(&raft.Log{Index: 20, Term: 2}) })
		}, "log entry 20"},
		{"an entry in another's place", func(t *testing.T, dir string) {
			change(t, dir, func(s *stores) error {
				var l raft.Log
				if err := s.logs.GetLog(20, &l); err != nil {
					return err
				}
				l.Index = 21
				return s.logs.StoreLog(&l)
			})
		}, "log entry 21"},
		{"the term changed", func(t *testing.T, dir string) {
			change(t, dir, func(s *stores) error { return s.stable.Set([]byte("CurrentTerm"), make([]byte, 12)) })
		}, "CurrentTerm"},
		{"the mark inside is gone", func(t *testing.T, dir string) {
			change(t, dir, func(s *stores) error { return s.stable.Set(storeKey, nil) })
		}, "FleetStore"},
	} {
		t.Run(test.name, func(t *testing.T) {
			dir := copyDir(t, whole)
			test.do(t, dir)

			q, _, err := openDir(t, dir, nodeID(1))
			if err == nil {
				closeQuorum(t, q)
			}
			if fleet.KindOf(err) != fleet.Corrupt || !strings.Contains(err.Error(), test.wantErr) || fleet.HintOf(err) == "" {
				t.Errorf("got %v (kind %v, hint %q); want corrupt with %q and a hint", err, fleet.KindOf(err), fleet.HintOf(err), test.wantErr)
			}
		})
	}
}

func remove(t *testing.T, dir, name string) {
	t.Helper()
	testcheck.NoError(t, os.RemoveAll(filepath.Join(dir, name)))
}

// used is how many bytes of a bbolt file are within its high water mark.
func used(b []byte) int {
	m0, err0 := readMeta(bytes.NewReader(b), 0, 0)
	m1, err1 := readMeta(bytes.NewReader(b), int64(m0.pageSize), 1)
	if err0 != nil || err1 != nil {
		panic(errors.Join(err0, err1))
	}
	if m1.commit > m0.commit {
		m0 = m1
	}
	return int(m0.pages) * int(m0.pageSize)
}

// change calls f with the raw stores, bypassing checksums.
func change(t *testing.T, dir string, f func(*stores) error) {
	t.Helper()
	s, err := openFiles(dir, slog.New(slog.DiscardHandler))
	testcheck.NoError(t, err)
	testcheck.NoError(t, errors.Join(f(s), s.close()))
}

// randomDamage returns a damaged copy of a bbolt file, and a description of the damage. The eight
// kinds of damage take turns.
func randomDamage(random *rand.Rand, round int, intact []byte, inUse []int) (b []byte, what string, hitsLiveBit bool) {
	b = bytes.Clone(intact)
	page := os.Getpagesize()
	pages := len(b) / page
	switch round % 8 {
	case 0, 1, 2:
		at, bit := random.IntN(len(b)), random.IntN(8)
		b[at] ^= 1 << bit
		what = fmt.Sprintf("bit %d of byte %d (page %d, offset %d)", bit, at, at/page, at%page)
	case 3: // the start of a page, which holds the header and elements
		at := random.IntN(pages)*page + random.IntN(64)
		b[at] ^= 1 << random.IntN(8)
		what = fmt.Sprintf("byte %d (page %d, offset %d)", at, at/page, at%page)
	case 4:
		p := random.IntN(pages)
		clear(b[p*page : (p+1)*page])
		what = fmt.Sprintf("page %d of zeros", p)
	case 5:
		b = b[:random.IntN(len(b))]
		what = fmt.Sprintf("cut to %d bytes", len(b))
	case 6: // a bit in a page's live elements, keys or values
		at := inUse[random.IntN(len(inUse))]
		b[at] ^= 1 << random.IntN(8)
		what = fmt.Sprintf("byte %d in use (page %d, offset %d)", at, at/page, at%page)
		hitsLiveBit = true
	case 7: // overwrite one page with another
		from, to := random.IntN(pages), random.IntN(pages)
		copy(b[to*page:(to+1)*page], intact[from*page:])
		what = fmt.Sprintf("page %d in the place of page %d", from, to)
	}
	return b, what, hitsLiveBit
}

// TestRandomDamage flips bits and truncates at random. The store must either be rejected or,
// if only unused bytes were hit, have unchanged contents.
func TestRandomDamage(t *testing.T) {
	testcheck.Long(t)
	whole, _ := madeStore(t, 300)
	path := filepath.Join(whole, boltFile)
	b, err := os.ReadFile(path)
	testcheck.NoError(t, err)
	b = b[:used(b)]

	// content describes everything that Raft would read from a store, or is "" if the store is rejected.
	content := func(dir string) string {
		s, err := openStores(dir, nodeID(1), slog.New(slog.DiscardHandler))
		if err != nil {
			if fleet.KindOf(err) != fleet.Corrupt {
				t.Errorf("refused with %v, want corrupt", err)
			}
			return ""
		}
		logs, stable, _ := s.guarded(&guard{})
		defer s.close()

		var all strings.Builder
		first, err1 := logs.FirstIndex()
		last, err2 := logs.LastIndex()
		term, err3 := stable.GetUint64([]byte("CurrentTerm"))
		vote, err4 := stable.Get([]byte("LastVoteCand"))
		voteTerm, err5 := stable.GetUint64([]byte("LastVoteTerm"))
		fmt.Fprintln(&all, first, last, term, vote, voteTerm, errors.Join(err1, err2, err3, err4, err5))
		for i := first; i <= last; i++ {
			var l raft.Log
			err := logs.GetLog(i, &l)
			fmt.Fprintln(&all, l.Index, l.Term, l.Type, fleet.Sum(l.Data), l.AppendedAt.UnixNano(), err)
		}
		return all.String()
	}

	dir := copyDir(t, whole)
	want := content(dir)
	if want == "" {
		t.Fatal("the intact store was rejected")
	}

	inUse := bytesInUse(t, b)
	random := rand.New(rand.NewPCG(1, 2))
	refused, harmless, harmlessInUse := 0, 0, 0
	for i := range 500 {
		damagedBytes, what, inUseBit := randomDamage(random, i, b, inUse)
		testcheck.NoError(t, os.WriteFile(filepath.Join(dir, boltFile), damagedBytes, 0o600))
		switch got := content(dir); got {
		case "":
			refused++
		case want:
			harmless++
			if inUseBit {
				harmlessInUse++
				t.Logf("%s: contents unchanged", what)
			}
		default:
			t.Errorf("%s: accepted with other content", what)
		}
	}

	t.Logf("%d refused, %d in pages that are not in use, 0 of 500 accepted with other content", refused, harmless)
	if refused < 250 || harmlessInUse > 5 {
		t.Errorf("%d of 500 were rejected, and %d live bits had no effect: the test is too weak", refused, harmlessInUse)
	}
}

// bytesInUse returns the offsets in a bbolt file where almost any bit flip matters: each tree
// page's header, elements, keys and values. (A branch key can be any value that separates its
// children.)
func bytesInUse(t *testing.T, b []byte) (places []int) {
	t.Helper()
	page := os.Getpagesize()
	add := func(from, to int) {
		for at := from; at < to; at++ {
			places = append(places, at)
		}
	}

	// A page header has its flags at offset 8, and the number of its elements at 10.
	var walk func(id uint64)
	walk = func(id uint64) {
		at := int(id) * page
		count := int(order.Uint16(b[at+10:]))
		end := at + pageHeader + count*elementSize
		for i := range count {
			e := at + pageHeader + i*elementSize
			if order.Uint16(b[at+8:]) == leafPage {
				end += int(order.Uint32(b[e+8:]) + order.Uint32(b[e+12:]))
				if order.Uint32(b[e:]) == bucketElement {
					value := b[e+int(order.Uint32(b[e+4:]))+int(order.Uint32(b[e+8:])):]
					if root := order.Uint64(value); root != 0 {
						walk(root)
					}
				}
				continue
			}
			end += int(order.Uint32(b[e+4:]))
			walk(order.Uint64(b[e+8:]))
		}
		if count > 2 { // skip the root page, where some fields, such as a bucket's sequence, are never read
			add(at, end)
		}
	}

	meta, err := readMeta(bytes.NewReader(b), 0, 0)
	second, err2 := readMeta(bytes.NewReader(b), int64(meta.pageSize), 1)
	testcheck.NoError(t, errors.Join(err, err2))
	if second.commit > meta.commit {
		meta = second
	}
	walk(meta.root)
	return places
}

// If the newest snapshot is corrupt, the store either recovers from the previous snapshot and
// the log, or is rejected.
func TestSnapshotDamage(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "quorum")
	testcheck.NoError(t, Create(dir, true, nodeID(1)))
	q, _, err := openDir(t, dir, nodeID(1))
	testcheck.NoError(t, err)
	waitReady(t, q)

	// Two snapshots, near entries 20 and 40, and a log that ends with k = 59.
	for i := range 60 {
		if _, err := q.Propose(t.Context(), set("k", i)); err != nil {
			t.Fatal(err)
		}
		if i == 20 || i == 40 {
			testcheck.NoError(t, q.raft.Snapshot().Error())
		}
	}
	closeQuorum(t, q)
	snapshots, err := filepath.Glob(filepath.Join(dir, "snapshots", "*", "state.bin"))
	if err != nil || len(snapshots) != 2 {
		t.Fatalf("snapshots %v, %v; want two", snapshots, err)
	}

	older, newest := snapshots[0], snapshots[1]
	spoil := func(t *testing.T, dir string, snapshot string) {
		path := filepath.Join(dir, "snapshots", filepath.Base(filepath.Dir(snapshot)), "state.bin")
		b, err := os.ReadFile(path)
		testcheck.NoError(t, err)
		b[len(b)/2] ^= 1
		testcheck.NoError(t, os.WriteFile(path, b, 0o600))
	}
	cutLog := func(t *testing.T, dir string, last uint64) {
		change(t, dir, func(s *stores) error { return s.logs.DeleteRange(1, last) })
	}

	for _, test := range []struct {
		name string
		do   func(t *testing.T, dir string)
		ok   bool
	}{
		{"the newest, with the log", func(t *testing.T, dir string) { spoil(t, dir, newest) }, true},
		{"both, with the log", func(t *testing.T, dir string) {
			spoil(t, dir, older)
			spoil(t, dir, newest)
		}, false},
		{"none, log cut to the newest", func(t *testing.T, dir string) { cutLog(t, dir, 40) }, true},
		{"the newest, log cut to the older", func(t *testing.T, dir string) {
			spoil(t, dir, newest)
			cutLog(t, dir, 20)
		}, true},
		{"the newest, log cut to the newest", func(t *testing.T, dir string) {
			spoil(t, dir, newest)
			cutLog(t, dir, 40)
		}, false},
		{"the newest, log ends before it", func(t *testing.T, dir string) { // as on a follower that received the snapshot from the leader
			spoil(t, dir, newest)
			change(t, dir, func(s *stores) error { return s.logs.DeleteRange(30, 1000) })
		}, false},
		{"the newest has no metadata, log ends before it", func(t *testing.T, dir string) {
			remove(t, dir, filepath.Join("snapshots", filepath.Base(filepath.Dir(newest)), "meta.json"))
			change(t, dir, func(s *stores) error { return s.logs.DeleteRange(30, 1000) })
		}, false},
		{"the newest claims a later index", func(t *testing.T, dir string) {
			path := filepath.Join(dir, "snapshots", filepath.Base(filepath.Dir(newest)), "meta.json")
			b, err := os.ReadFile(path)
			testcheck.NoError(t, err)
			more := regexp.MustCompile(`"Index":4`).ReplaceAll(b, []byte(`"Index":5`))
			if bytes.Equal(more, b) {
				t.Fatalf("the metadata is %s, want an index that starts with 4", b)
			}
			testcheck.NoError(t, os.WriteFile(path, more, 0o600))
		}, false},
		{"all gone, log cut", func(t *testing.T, dir string) {
			remove(t, dir, "snapshots")
			cutLog(t, dir, 40)
		}, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			dir := copyDir(t, dir)
			test.do(t, dir)

			q, fsm, err := openDir(t, dir, nodeID(1))
			if err != nil && fleet.KindOf(err) != fleet.Corrupt {
				t.Errorf("Open: %v, want Corrupt if it is rejected", err)
			}
			if test.ok != (err == nil) {
				t.Errorf("Open: %v, want it accepted: %v", err, test.ok)
			}
			if err == nil {
				waitReady(t, q)
				if got := fsm.get("k"); got != "59" {
					t.Errorf("k is %q, want 59", got)
				}
				closeQuorum(t, q)
			}
		})
	}
}

// Incomplete snapshots left by a crash are deleted.
func TestUnfinishedSnapshots(t *testing.T) {
	dir, want := madeStore(t, 5)
	left := filepath.Join(dir, "snapshots", "2-7-1700000000000.tmp")
	testcheck.NoError(t, os.MkdirAll(left, 0o700))
	testcheck.NoError(t, os.WriteFile(filepath.Join(left, "state.bin"), make([]byte, 1<<10), 0o600))

	q, fsm, err := openDir(t, dir, nodeID(1))
	testcheck.NoError(t, err)
	waitReady(t, q)

	if got := fmt.Sprint(fsm.all()); got != want {
		t.Errorf("state %s, want %s", got, want)
	}
	if _, err := os.Stat(left); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("%s is still there (%v)", left, err)
	}
	closeQuorum(t, q)
}

// checkBolt accepts files that bbolt wrote, including those with deletions, large values and
// deep trees.
func TestCheckBolt(t *testing.T) {
	path := filepath.Join(t.TempDir(), "raft.db")
	s, err := raftboltdb.New(raftboltdb.Options{Path: path, NoSync: true,
		BoltOptions: &bbolt.Options{NoFreelistSync: true, FreelistType: bbolt.FreelistMapType}})
	testcheck.NoError(t, err)

	random := rand.New(rand.NewPCG(3, 4))
	next, first := uint64(1), uint64(1)
	for round := range 400 {
		var logs []*raft.Log
		for range random.IntN(200) {
			size := random.IntN(200)
			if random.IntN(50) == 0 {
				size = random.IntN(256 << 10)
			}
			logs = append(logs, &raft.Log{Index: next, Data: make([]byte, size)})
			next++
		}
		testcheck.NoError(t, s.StoreLogs(logs))
		testcheck.NoError(t, s.Set([]byte("CurrentTerm"), binary.BigEndian.AppendUint64(nil, uint64(round))))

		switch random.IntN(6) {
		case 0: // compaction
			to := first + uint64(random.IntN(int(next-first)+1))
			testcheck.NoError(t, s.DeleteRange(first, to))
			first = min(to+1, next)
		case 1: // truncation by a new leader
			from := max(first, next-min(next-first, uint64(random.IntN(50))))
			testcheck.NoError(t, s.DeleteRange(from, next))
			next = from
		}

		if round%20 == 0 || round < 20 {
			if err := checkBolt(path); err != nil {
				t.Fatalf("round %d: got %v, want the file accepted", round, err)
			}
		}
	}
	testcheck.NoError(t, errors.Join(s.Close(), checkBolt(path)))
}

// No file may make checkBolt panic, hang or use memory out of proportion to its size.
func FuzzBolt(f *testing.F) {
	dir := f.TempDir()
	path := filepath.Join(dir, "raft.db")
	s, err := raftboltdb.New(raftboltdb.Options{Path: path, NoSync: true,
		BoltOptions: &bbolt.Options{NoFreelistSync: true, PageSize: 1024}})
	testcheck.NoError(f, err)
	for i := range 40 {
		testcheck.NoError(f, s.StoreLog(&raft.Log{Index: uint64(i + 1), Data: make([]byte, 50*(i%5))}))
	}
	testcheck.NoError(f, s.Close())
	b, err := os.ReadFile(path)
	testcheck.NoError(f, err)
	b = b[:used(b)]
	testcheck.NoError(f, checkBoltData(bytes.NewReader(b), int64(len(b))))

	f.Add(uint32(0), []byte{0}, uint32(0), true)
	f.Add(uint32(1024+16+16), []byte{9}, uint32(0), true) // the root of meta page 1
	f.Add(uint32(3*1024), []byte{0, 0, 0, 0, 0, 0, 0, 0, 1, 0, 255, 255, 255}, uint32(0), false)
	f.Add(uint32(0), []byte{}, uint32(777), false)

	// Fuzz patches to a file, because the fuzzer is slow with file-sized inputs.
	f.Fuzz(func(t *testing.T, at uint32, patch []byte, cut uint32, repair bool) {
		b := bytes.Clone(b)
		copy(b[int(at)%len(b):], patch)
		b = b[:len(b)-int(cut)%len(b)]
		if repair { // fix the checksums to reach the later checks
			for id := range 2 {
				if len(b) >= (id+1)*1024 {
					repairMeta(b[id*1024:])
				}
			}
		}
		_ = checkBoltData(bytes.NewReader(b), int64(len(b)))
	})
}

func repairMeta(page []byte) {
	sum := metaSum(page[pageHeader : pageHeader+metaSize-8])
	order.PutUint64(page[pageHeader+metaSize-8:], sum)
}

// The request size limit holds regardless of how a peer splits its writes.
func TestRequestLimit(t *testing.T) {
	for _, test := range []struct {
		name  string
		first byte
		limit int64
	}{{"append entries", 0, maxRequest}, {"vote", 1, maxRequest}, {"unknown", 77, maxRequest}} {
		ours, theirs := net.Pipe()
		c := &streamConn{Conn: ours, layer: &streamLayer{}, accepted: true}

		// The peer sends an endless request.
		go func() {
			block := make([]byte, 1<<20)
			for i := range block {
				block[i] = test.first
			}
			for {
				if _, err := theirs.Write(block); err != nil {
					return
				}
			}
		}()

		got, err := io.Copy(io.Discard, struct{ io.Reader }{c})
		if err == nil || got > test.limit {
			t.Errorf("%s: read %d bytes, %v; want an error within %d", test.name, got, err, test.limit)
		}
		ours.Close()
		theirs.Close()
	}
}

// The error for a full disk includes a hint.
func TestStoreError(t *testing.T) {
	full := storeError("", fmt.Errorf("write log entries: %w", &fs.PathError{Op: "write", Path: "raft.db", Err: syscall.ENOSPC}))
	const want = "quorum store: write log entries: write raft.db: "
	if !strings.HasPrefix(full.Error(), want) || !strings.Contains(fleet.HintOf(full), "free some space") {
		t.Errorf("got %q with the hint %q, want %q and a hint to free some space", full, fleet.HintOf(full), want)
	}

	if err := storeError("", errors.New("torn")); err.Error() != "quorum store: torn" || fleet.HintOf(err) != "" {
		t.Errorf("got %q with the hint %q, want only the prefix added", err, fleet.HintOf(err))
	}
}
