package pkgshare

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/fileset"
	"fleet/node/system/digestfile"
)

// countingSource has every package; the content is its name.
type countingSource struct {
	refreshes, downloads int
	err                  error
}

func (s *countingSource) Refresh(context.Context) (map[string]string, error) {
	s.refreshes++
	return nil, s.err
}

func (s *countingSource) Download(_ context.Context, pkg, dir string) error {
	s.downloads++
	return os.WriteFile(filepath.Join(dir, "file"), []byte(pkg), 0o600)
}

func TestDownloadsOnce(t *testing.T) {
	source := new(countingSource)
	s := NewServer(source, filepath.Join(t.TempDir(), "cache"))
	for want := 1; want <= 2; want++ {
		var wg sync.WaitGroup
		for range 20 {
			wg.Go(func() {
				var b strings.Builder
				if err := s.Serve(t.Context(), "c", Request{"a", fleet.Sum([]byte("a"))}, &b); err != nil || b.String() != "a" {
					t.Errorf("got %q, %v", &b, err)
				}
			})
		}
		if wg.Wait(); source.downloads != want {
			t.Errorf("%d downloads, want %d", source.downloads, want)
		}
		testcheck.NoError(t, os.WriteFile(filepath.Join(s.cache.dir, fileset.IndexKey("a")), []byte("damaged"), 0o600))
	}
}

func TestEachCommandRefreshes(t *testing.T) {
	source := new(countingSource)
	s := NewServer(source, t.TempDir())
	for range 2 {
		testcheck.NoError(t, s.Serve(t.Context(), "first", Request{}, io.Discard))
	}
	source.err = errors.New("https://user:secret@mirror/secret?secret is down")
	for range 2 {
		if err := s.Serve(t.Context(), "second", Request{}, io.Discard); fmt.Sprint(err) != "on the peer: https://mirror is down" || source.refreshes != 2 {
			t.Errorf("got %v after %d refreshes", err, source.refreshes)
		}
	}
}

func TestSecondPeerRefreshesBeforeADownload(t *testing.T) {
	source := new(countingSource)
	s := NewServer(source, filepath.Join(t.TempDir(), "cache"))
	testcheck.NoError(t, s.Serve(t.Context(), "earlier", Request{}, io.Discard))
	if err := s.Serve(t.Context(), "current", Request{"a", fleet.Sum([]byte("a"))}, io.Discard); err != nil || source.refreshes != 2 {
		t.Errorf("got %v after %d refreshes, want 2", err, source.refreshes)
	}
}

func TestCacheLimit(t *testing.T) {
	c, path := cache{t.TempDir(), 2}, filepath.Join(t.TempDir(), "file")
	add := func(content string) error {
		testcheck.NoError(t, os.WriteFile(path, []byte(content), 0o600))
		_, err := c.add(path)
		return err
	}
	for i, content := range []string{"a", "b"} {
		testcheck.NoError(t, errors.Join(add(content), os.Chtimes(filepath.Join(c.dir, fileset.IndexKey(content)), time.Time{}, time.Unix(int64(i+1), 0))))
	}
	testcheck.NoError(t, errors.Join(add("a"), add("c")))
	if err := add("large"); !strings.Contains(fmt.Sprint(err), "no space") {
		t.Errorf("a file over the limit: %v", err)
	}
	for content, want := range map[string]bool{"a": true, "b": false, "c": true, "large": false} {
		if _, err := os.Stat(filepath.Join(c.dir, fileset.IndexKey(content))); (err == nil) != want {
			t.Errorf("%s: %v, want cached = %v", content, err, want)
		}
	}
}

func TestSaveRejects(t *testing.T) {
	for file, want := range map[fileset.File]string{{SHA256: fileset.IndexKey("b"), Size: 2}: "altered", {SHA256: fileset.IndexKey("a"), Size: 1}: "altered", {SHA256: fileset.IndexKey("ab"), Size: 1 << 62}: "no space"} {
		dir := t.TempDir()
		err := digestfile.Save(file, strings.NewReader("ab"), filepath.Join(dir, "file"))
		if left, _ := os.ReadDir(dir); !strings.Contains(fmt.Sprint(err), want) || len(left) > 0 {
			t.Errorf("%v: got %v and the files %v, want %s", file, err, left, want)
		}
	}
}

var goldenIndex = `{"Version":1,"Files":{"` + fileset.IndexKey("name") + `":{"SHA256":"` + fileset.IndexKey("a") + `","Size":1}}}`

func TestIndexFormat(t *testing.T) {
	x, err := ReadIndex(strings.NewReader(goldenIndex))
	testcheck.NoError(t, err)
	if f, _ := x.Find("name"); f != (fileset.File{SHA256: fileset.IndexKey("a"), Size: 1}) {
		t.Errorf("found %v", f)
	}
	for _, text := range []string{`{"Version":2}`, goldenIndex[:50], strings.Repeat(" ", maxIndex) + goldenIndex} {
		if _, err := ReadIndex(strings.NewReader(text)); err == nil {
			t.Errorf("accepted %.50q", text)
		}
	}
}

func FuzzReadIndex(f *testing.F) {
	f.Add(goldenIndex)
	f.Add(`{"Version":1,"Files":{"a":{"SHA256":"../a"}}}`)
	f.Fuzz(func(t *testing.T, text string) {
		if x, err := ReadIndex(strings.NewReader(text)); err == nil {
			for _, file := range x.Files {
				if file.Size < 0 || strings.ContainsAny(file.SHA256, "./") {
					t.Errorf("accepted %v", file)
				}
			}
		}
	})
}
