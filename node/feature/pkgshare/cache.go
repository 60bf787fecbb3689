package pkgshare

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/private"
	"fleet/node/spec/fileset"
	"fleet/node/system/digestfile"
	"fleet/node/system/disk"
)

const maxCache = 4 << 30

// cache is a directory of files named by their SHA-256, and of one Index for each package.
// A file's modification time is that of its last use.
type cache struct {
	dir   string
	limit int64
}

var errNotCached = fleet.Errorf(fleet.NotFound, "the file is not in the package cache, or is damaged")

// open returns a file if it is intact.
func (c cache) open(digest string) (*os.File, error) {
	path := filepath.Join(c.dir, digest)
	if f, err := digestfile.Identify(path); err != nil || f.SHA256 != digest {
		return nil, errNotCached
	}
	c.touch(digest)
	return os.Open(path)
}

func (c cache) touch(name string) {
	_ = os.Chtimes(filepath.Join(c.dir, name), time.Time{}, time.Now()) //nolint:errcheck // it only orders evictions
}

// add copies a file into the cache.
func (c cache) add(path string) (fileset.File, error) {
	file, err := digestfile.Identify(path)
	if err != nil {
		return file, err
	}
	if f, err := c.open(file.SHA256); err == nil {
		return file, f.Close() // already cached
	}

	if err := c.evict(file.Size); err != nil {
		return file, err
	}
	f, err := os.Open(path)
	if err != nil {
		return file, err
	}
	return file, errors.Join(digestfile.Save(file, f, filepath.Join(c.dir, file.SHA256)), f.Close())
}

// evict removes the least recently used files until size more bytes fit. The cache takes at
// most half of the space that would be free without it.
func (c cache) evict(size int64) error {
	if err := os.MkdirAll(c.dir, 0o700); err != nil {
		return err
	}
	entries, err := os.ReadDir(c.dir)
	if err != nil {
		return err
	}

	var used int64
	files := make([]fs.FileInfo, len(entries))
	for i, e := range entries {
		files[i], err = e.Info()
		if err != nil {
			return err
		}
		used += files[i].Size()
	}

	space, err := disk.Free(c.dir)
	if err != nil {
		return err
	}
	limit := min(c.limit, (used+space.Free)/2)
	if size > limit {
		return fmt.Errorf("no space for %d bytes in the package cache %s", size, c.dir)
	}

	slices.SortFunc(files, func(a, b fs.FileInfo) int { return a.ModTime().Compare(b.ModTime()) })
	for _, file := range files {
		if used+size <= limit {
			break
		}
		if err := os.Remove(filepath.Join(c.dir, file.Name())); err != nil {
			return err
		}
		used -= file.Size()
	}
	return nil
}

func indexName(pkg string) string { return fileset.IndexKey(pkg) + ".json" }

func (c cache) setIndex(pkg string, index []byte) error {
	if err := c.evict(int64(len(index))); err != nil {
		return err
	}
	return private.Replace(filepath.Join(c.dir, indexName(pkg)), index, 0o600)
}

// index returns the Index from which a package was downloaded. It is empty if there is none.
func (c cache) index(pkg string) ([]byte, error) {
	b, err := os.ReadFile(filepath.Join(c.dir, indexName(pkg)))
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Appendf(nil, `{"Version":%d}`, indexVersion), nil
	}
	return b, err
}

// touchIndex marks a package's indexes as recently used, so that they are evicted after the
// package, which cannot be verified without them.
func (c cache) touchIndex(pkg string) {
	b, _ := c.index(pkg) //nolint:errcheck // then there is nothing to keep
	if x, err := ReadIndex(bytes.NewReader(b)); err == nil {
		c.touch(indexName(pkg))
		for _, f := range x.Files {
			c.touch(f.SHA256)
		}
	}
}
