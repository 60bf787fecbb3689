package paramendpoint

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

// departedHost has left its fleet.
type departedHost struct {
	Host
	dir string
}

func (departedHost) Left() bool                { return true }
func (h departedHost) File(name string) string { return filepath.Join(h.dir, name) }

// A host with cached secrets leaves the fleet. The next read is denied, and deletes the cache.
func TestDepartedHostForgetsItsSecrets(t *testing.T) {
	cache := &paramCache{host: departedHost{dir: t.TempDir()}, current: new(cacheEntry)}
	testcheck.NoError(t, os.WriteFile(cache.file(), []byte("sealed"), 0o600))

	entry, _, err := cache.get(t.Context(), allowCached)

	if entry != nil || fleet.KindOf(err) != fleet.Denied {
		t.Errorf("got %+v and %v, want a denial", entry, err)
	}
	if _, err := os.Stat(cache.file()); cache.current != nil || !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the cache holds %+v, and its file gives %v; want both to be gone", cache.current, err)
	}
}
