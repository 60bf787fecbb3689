package backup

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"testing/iotest"
	"time"

	"github.com/hashicorp/raft"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/node/spec/fileset"
	"fleet/node/system/digestfile"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// testStore has two versions of a package, which share a file.
type testStore struct {
	sets  []rpc.StoredSet
	files map[fleet.Digest]string

	badCopies []io.Reader // sent for the first requests of newArchive
}

const newArchive = "the archive of version 2"

func newTestStore() *testStore {
	s := &testStore{files: map[fleet.Digest]string{}}
	s.addSet("shop:1", "shared")
	s.addSet("shop:2", "shared", newArchive)
	return s
}

func (s *testStore) addSet(name string, contents ...string) {
	var entries []fileset.Entry
	for _, content := range contents {
		digest := fleet.Sum([]byte(content))
		s.files[digest] = content
		entries = append(entries, fileset.Entry{Name: "all.zip", File: fileset.File{SHA256: digest.String(), Size: int64(len(content))}})
	}

	manifest := fileset.NewManifest(entries).Encode()
	s.files[fleet.Sum(manifest)] = string(manifest)
	s.sets = append(s.sets, rpc.StoredSet{Type: fleet.PackageType, Name: name, Title: "package " + name, Manifest: fleet.Sum(manifest)})
}

func (s *testStore) copyFile(_ context.Context, _ rpc.StoredSet, file fleet.Digest, to io.Writer) error {
	content, found := s.files[file]
	if !found {
		return fleet.Errorf(fleet.NotFound, "no store has it")
	}

	from := io.Reader(strings.NewReader(content))
	if content == newArchive && len(s.badCopies) > 0 {
		from, s.badCopies = s.badCopies[0], s.badCopies[1:]
	}
	_, err := io.Copy(to, from)
	return err
}

// withFiles returns the plaintext of a backup with the sets of a store.
func (f *testFleet) withFiles(t testing.TB, s *testStore) []byte {
	t.Helper()
	useStore := func(w *Writer) error {
		w.Files = s.copyFile
		return nil
	}
	addFiles := func(w *Writer) error {
		_, err := w.StoredFiles(t.Context(), new(Backup), s.sets)
		return err
	}
	return f.inner(t, useStore, f.stateStep(t), addFiles, f.end)
}

// extract restores the files of a backup's plaintext as the CLI does, and returns them by digest.
func extract(t *testing.T, plaintextFile string) (*Backup, map[fleet.Digest]string) {
	t.Helper()
	key, dir := recipient(t), t.TempDir()
	encrypted := encryptFile(t, plaintextFile, key.Recipient())
	b, err := Read(bytes.NewReader(encrypted), key)
	testcheck.NoError(t, err)

	save := func(f fileset.File, r io.Reader) error { return digestfile.Save(f, r, filepath.Join(dir, f.SHA256)) }
	testcheck.NoError(t, b.CopyFiles(save, bytes.NewReader(encrypted), key))

	listed, err := os.ReadDir(dir)
	testcheck.NoError(t, err)
	files := map[fleet.Digest]string{}
	for _, e := range listed {
		digest, err := fleet.ParseDigest(e.Name())
		testcheck.NoError(t, err)
		content, err := os.ReadFile(filepath.Join(dir, e.Name()))
		testcheck.NoError(t, err)
		files[digest] = string(content)
	}
	return b, files
}

// A backup has a set only if it has every file intact, whatever the stores sent before.
func TestStoredFiles(t *testing.T) {
	altered := func() io.Reader { return strings.NewReader(strings.ToUpper(newArchive)) }
	for name, c := range map[string]struct {
		badCopies []io.Reader
		complete  bool
	}{
		"intact":               {nil, true},
		"damaged once":         {[]io.Reader{altered()}, true},
		"too long once":        {[]io.Reader{strings.NewReader(newArchive + "!")}, true},
		"interrupted once":     {[]io.Reader{io.MultiReader(strings.NewReader("the"), iotest.ErrReader(io.ErrUnexpectedEOF))}, true},
		"damaged on all three": {[]io.Reader{altered(), altered(), altered()}, false},
	} {
		t.Run(name, func(t *testing.T) {
			store := newTestStore()
			store.badCopies = c.badCopies
			path := filepath.Join(t.TempDir(), "backup")
			testcheck.NoError(t, os.WriteFile(path, newTestFleet(t).withFiles(t, store), 0o600))

			b, got := extract(t, path)

			if first, second := b.HasSet(store.sets[0]), b.HasSet(store.sets[1]); !first || second != c.complete {
				t.Errorf("it has the sets: %t, %t; want true, %t", first, second, c.complete)
			}
			want := maps.Clone(store.files)
			if !c.complete {
				delete(want, fleet.Sum([]byte(newArchive)))
				delete(want, store.sets[1].Manifest)
			}
			if !maps.Equal(got, want) {
				t.Errorf("restored %q, want %q", got, want)
			}
		})
	}
}

// A stored backup of version 4, which has a damaged copy before the intact one, still restores its files.
func TestGoldenStoredFiles(t *testing.T) {
	const path = "testdata/backup.v4"
	store := newTestStore()
	if *testcheck.Update {
		store.badCopies = []io.Reader{strings.NewReader("damaged")}
		testcheck.NoError(t, os.WriteFile(path, newTestFleet(t).withFiles(t, store), 0o644))
	}

	_, got := extract(t, path)

	if !maps.Equal(got, store.files) {
		t.Errorf("restored %q, want %q", got, store.files)
	}
}

// A full disk during a restore is not reported as damage of the backup.
func TestCopyFilesReportsFailedSave(t *testing.T) {
	key := recipient(t)
	encrypted := encryptFile(t, "testdata/backup.v4", key.Recipient())
	b, err := Read(bytes.NewReader(encrypted), key)
	testcheck.NoError(t, err)

	err = b.CopyFiles(func(fileset.File, io.Reader) error { return syscall.ENOSPC }, bytes.NewReader(encrypted), key)

	if !errors.Is(err, syscall.ENOSPC) || fleet.KindOf(err) == fleet.Corrupt {
		t.Errorf("got %v, want only that the disk is full", err)
	}
}

// A file of 32 MiB passes from a writer through a reader, and neither holds it in memory.
func TestStoredFilesStream(t *testing.T) {
	const chunks = 32
	chunk := make([]byte, 1<<20)
	sum := sha256.New()
	for range chunks {
		sum.Write(chunk)
	}
	digest := fleet.Digest(sum.Sum(nil))

	var growth int64
	source := func(to io.Writer) error {
		before := liveHeap()
		for range chunks {
			if _, err := to.Write(chunk); err != nil {
				return err
			}
		}
		growth = liveHeap() - before
		return nil
	}
	f, key := newTestFleet(t), recipient(t)
	write := func(to io.Writer) error {
		w, err := NewWriter(to, f.id, key.Recipient())
		if err != nil {
			return err
		}
		return errors.Join(f.stateStep(t)(w), w.writeFile(digest, chunks<<20, source), f.end(w))
	}

	var b *Backup
	testcheck.NoError(t, pipe(write, func(from io.Reader) (err error) {
		b, err = Read(from, key)
		return err
	}))

	if !b.files[digest] || growth > chunks<<20/4 {
		t.Errorf("the backup has the file: %t; the heap grew by %d bytes, want less than a quarter of the file", b.files[digest], growth)
	}
}

func liveHeap() int64 {
	runtime.GC()
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return int64(stats.HeapAlloc)
}

// The stores lose a file. The state is still backed up, with a warning. The last backup that has the
// file is kept in spite of Keep, until a newer one is complete.
func TestSchedulerIncompleteBackup(t *testing.T) {
	simulate(t, func(k *testVoter) {
		store := newTestStore()
		k.stop()
		k.scheduler.cfg.Sets = func(*state.Store) []rpc.StoredSet { return store.sets }
		k.scheduler.cfg.CopyFile = store.copyFile
		k.start()

		raise, err := entry.Encode(&entry.Features{Stamp: time.Now().UnixNano(), Level: entry.Level8})
		testcheck.NoError(t, err)
		k.index++
		testcheck.NoError(t, k.fsm.Apply(&raft.Log{Index: k.index, Data: raise}).(raftfsm.Answer).Err)
		k.schedule("nightly", nightly, func(r *entry.ScheduleBackupV1) {
			r.Files = true
			r.Keep = 1
		})

		k.stop() // the scheduler reads the store
		delete(store.files, fleet.Sum([]byte(newArchive)))
		k.start()
		k.pass(day + 2*time.Hour + checkInterval)

		const lacks = "created an incomplete backup: it lacks the files of package shop:2 (no store has it)"
		k.want("nightly", "20000101T000000", "20000102T020000")
		k.warns(lacks)

		k.stop()
		store.files[fleet.Sum([]byte(newArchive))] = newArchive
		k.start()
		k.warns(lacks)

		k.pass(day)
		k.want("nightly", "20000103T020000")
		k.warns("")
	})
}

// A part that Read would reject is not written, because the backup could never be restored.
func TestWriterRejectsOversizedPart(t *testing.T) {
	f := newTestFleet(t)
	w := newWriter(new(plain), f.id)
	testcheck.NoError(t, f.stateStep(t)(w))

	testcheck.NoError(t, w.Part("host/fits", bytes.NewReader(make([]byte, maxSmall))))
	if err := w.Part("host/large", bytes.NewReader(make([]byte, maxSmall+1))); err == nil {
		t.Error("an oversized part was written, want an error")
	}
}
