package blob

import (
	"bytes"
	"encoding/hex"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

// filesOf counts the files in a directory and the blocks that they take.
func filesOf(t *testing.T, dir string) (files int, bytes int64) {
	t.Helper()
	err := filepath.WalkDir(dir, func(_ string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		info, err := e.Info()
		files++
		bytes += (info.Size() + minimum - 1) / minimum * minimum
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return files, bytes
}

// small returns a distinct blob of about the size of a command result.
func small(n int) []byte { return fmt.Appendf(nil, "%0350d", n) }

// TestPack checks that the results of 30 commands on 1,000 hosts fit in a few files and
// survive a restart.
func TestPack(t *testing.T) {
	testcheck.Long(t)
	const all = 30_000
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		s, err := Open(dir, 1<<30)
		if err != nil {
			t.Fatal(err)
		}
		for n := range all {
			if _, err := s.Cache(small(n)); err != nil {
				t.Fatal(err)
			}
		}
		testcheck.NoError(t, s.Pack())
		before, blocks := filesOf(t, dir)
		if before != all {
			t.Errorf("%d files right after writing, want one per blob until they are old enough to pack", before)
		}
		time.Sleep(packAfter)
		testcheck.NoError(t, s.Pack())
		files, packed := filesOf(t, dir)
		t.Logf("%d files of %d KiB became %d of %d KiB", before, blocks>>10, files, packed>>10)
		if files > minPackBlobs+all/minPackBlobs || packed > blocks/4 {
			t.Errorf("%d files and %d bytes are left", files, packed)
		}
		for _, when := range []string{"packed", "opened again"} {
			for n := range all {
				if b, err := s.Bytes(fleet.Sum(small(n)), packBelow); err != nil || !bytes.Equal(b, small(n)) {
					t.Fatalf("%s: blob %d is %.20q, %v", when, n, b, err)
				}
			}
			if _, err := s.Put(small(1)); err != nil {
				t.Error(err)
			}
			if now, _ := filesOf(t, dir); now != files || len(s.List()) != all {
				t.Errorf("%s: %d files and %d blobs, want %d and %d", when, now, len(s.List()), files, all)
			}
			used := s.Used()
			testcheck.NoError(t, s.Close())
			if s, err = Open(dir, 1<<30); err != nil {
				t.Fatal(err)
			}
			if s.Used() != used {
				t.Errorf("%s: %d bytes are used, after opening %d", when, used, s.Used())
			}
		}
		testcheck.NoError(t, s.Close())
	})
}

// packedStore is a store with one pack.
func packedStore(t *testing.T, dir string, budget int64) *Store {
	t.Helper()
	s, err := Open(dir, budget)
	if err != nil {
		t.Fatal(err)
	}
	for n := range minPackBlobs {
		if _, err := s.Cache(small(n)); err != nil {
			t.Fatal(err)
		}
	}
	time.Sleep(packAfter)
	testcheck.NoError(t, s.Pack())
	return s
}

// TestPackEviction checks that a pack is evicted as a whole, unless one of its blobs is pinned.
func TestPackEviction(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		s := packedStore(t, dir, 5<<20)
		defer s.Close() //nolint:errcheck // a test
		pinned := fleet.Sum(small(7))
		if !s.Pin(pinned) {
			t.Fatal("the blob is missing")
		}
		large := make([]byte, 5<<20-minimum)
		if s.Fits(int64(len(large)), false) {
			t.Error("Fits ignored the pinned pack")
		}
		if _, err := s.Put(large); fleet.KindOf(err) != fleet.TooLarge || !s.Has(pinned) {
			t.Errorf("with a pinned blob in the pack: %v", err)
		}
		s.Unpin(pinned)
		if _, err := s.Put(large); err != nil || s.Has(pinned) || len(s.List()) != 1 {
			t.Errorf("without: %v, %d blobs are left", err, len(s.List()))
		}
		if files, _ := filesOf(t, dir); files != 1 || s.Used() != int64(len(large)) {
			t.Errorf("%d files are left, %d bytes are used", files, s.Used())
		}
	})
}

// TestPackAndCrash covers a crash that leaves both a pack and its source files, and a corrupt pack.
func TestPackAndCrash(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		s := packedStore(t, dir, 64<<20)
		used := s.Used()
		testcheck.NoError(t, s.Close())
		testcheck.NoError(t, os.WriteFile(filepath.Join(dir, fleet.Sum(small(3)).String()), small(3), 0o600))
		s, err := Open(dir, 64<<20)
		if err != nil {
			t.Fatal(err)
		}
		if files, _ := filesOf(t, dir); files != 1 || s.Used() != used {
			t.Errorf("%d files, %d bytes used, want 1 and %d", files, s.Used(), used)
		}
		testcheck.NoError(t, s.Close())
		packs, err := filepath.Glob(filepath.Join(dir, packPrefix+"*"))
		if err != nil || len(packs) != 1 {
			t.Fatal(packs, err)
		}
		b, err := os.ReadFile(packs[0])
		if err != nil {
			t.Fatal(err)
		}
		b[len(b)-1] ^= 1
		testcheck.NoError(t, os.WriteFile(packs[0], b, 0o600))
		if s, err = Open(dir, 64<<20); err != nil {
			t.Fatal(err)
		}
		damaged := 0
		for n := range minPackBlobs {
			if _, err := s.Bytes(fleet.Sum(small(n)), packBelow); fleet.KindOf(err) == fleet.Corrupt {
				damaged++
				if s.Has(fleet.Sum(small(n))) {
					t.Error("the corrupt blob was not removed")
				}
			}
		}
		if damaged != 1 {
			t.Errorf("%d blobs are damaged, want 1", damaged)
		}
		testcheck.NoError(t, s.Close())
		testcheck.NoError(t, os.Truncate(packs[0], 5000))
		if s, err = Open(dir, 64<<20); err != nil || len(s.List()) != 0 {
			t.Errorf("a pack that was cut off: %v", err)
		}
		_ = s.Close()
	})
}

// TestPackGolden pins the on-disk format.
func TestPackGolden(t *testing.T) {
	head := encodePackHead([]packed{{fleet.Sum([]byte("a")), 1}, {fleet.Sum([]byte("bc")), 2}})
	const want = "666c656574706b0100000002" +
		"ca978112ca1bbdcafac231b39a23dc4da786eff8147c4e72b9807785afee48bb" + "00000001"
	if got := hex.EncodeToString(head); len(head) != 12+2*36 || got[:len(want)] != want {
		t.Errorf("head %s, want %s...", got, want)
	}
}

// FuzzParsePackHead checks that an accepted header re-encodes to the same bytes.
func FuzzParsePackHead(f *testing.F) {
	head := encodePackHead([]packed{{fleet.Sum([]byte("a")), 1}})
	f.Add(head, int64(len(head)+1))
	f.Add([]byte(packMagic+"\xff\xff\xff\xff"), int64(12))
	f.Fuzz(func(t *testing.T, b []byte, size int64) {
		entries, err := parsePackHead(bytes.NewReader(b), size)
		if err == nil && !bytes.HasPrefix(b, encodePackHead(entries)) {
			t.Errorf("%x was read as %+v", b, entries)
		}
	})
}

func TestCacheAll(t *testing.T) {
	for small, wantFiles := range map[int]int{2: 3, minBatch: 2, maxPackBlobs + 1: 3} {
		dir := t.TempDir()
		batch := [][]byte{[]byte("0")} // a duplicate
		for i := range small {
			batch = append(batch, fmt.Append(nil, i))
		}
		batch = append(batch, make([]byte, packBelow+1))
		for _, writes := range []int{2, 0} { // the second iteration only reopens the store and reads
			s, err := Open(dir, 1<<30)
			testcheck.NoError(t, err)
			for range writes {
				testcheck.NoError(t, s.CacheAll(batch))
			}
			for _, b := range batch {
				_, err := s.Bytes(fleet.Sum(b), 1<<20) // verifies the content
				testcheck.NoError(t, err)
			}
			testcheck.NoError(t, s.Close())
		}
		if files, err := os.ReadDir(dir); len(files) != wantFiles {
			t.Errorf("%d small blobs and a large one: %d files (%v), want %d", small, len(files), err, wantFiles)
		}
	}
}
