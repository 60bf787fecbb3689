package paramendpoint

// A grant lets some accounts on a host read the parameters below a path. This file has the host's
// copy of its grants and parameters, and keeps it in an encrypted file, so that it survives a restart
// while no voter is reachable.

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/private"
	"fleet/node/lib/wire"
	"fleet/node/peer/rpc"
	"fleet/node/secrets"
)

// cacheEntry is the stored form of the parameters granted to a host.
type cacheEntry struct {
	Version uint8               `msgpack:"v"`
	At      int64               `msgpack:"a"` // when a voter last confirmed the values, by this host's clock
	Granted rpc.GrantedResponse `msgpack:"g"`
}

// allows reports whether a grant lets the caller read a parameter. isCaller reports whether an
// account name is the caller's.
func (e *cacheEntry) allows(name string, isCaller func(user string) bool) bool {
	if e == nil {
		return false
	}
	for _, grant := range e.Granted.Grants {
		if !fleet.Covers(grant.Path, name) {
			continue
		}
		if isCaller("root") || slices.ContainsFunc(grant.Users, isCaller) { // every grant includes root
			return true
		}
	}
	return false
}

// find returns the named parameter, or nil.
func (e *cacheEntry) find(name string) *rpc.GrantedParameter {
	all := e.Granted.Parameters
	i, found := slices.BinarySearchFunc(all, name, func(p rpc.GrantedParameter, name string) int {
		return strings.Compare(p.Name, name)
	})
	if !found {
		return nil
	}
	return &all[i]
}

func (c *paramCache) file() string { return c.host.File("parameters.sealed") }

// load reads the cache file, and deletes it if it is unreadable.
func (c *paramCache) load() error {
	entry, err := c.readFile()
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return errors.Join(fmt.Errorf("parameter cache %s: %w", c.file(), err), os.Remove(c.file()))
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	c.current = entry
	return nil
}

// readFile decrypts and decodes the cache file.
func (c *paramCache) readFile() (*cacheEntry, error) {
	encrypted, err := os.ReadFile(c.file())
	if err != nil {
		return nil, err
	}
	if len(encrypted) > maxCacheSize {
		return nil, errors.New("file is too large")
	}
	plain, err := secrets.OpenFile(encrypted, c.host.Key())
	if err != nil {
		return nil, err
	}

	var entry cacheEntry
	if err := wire.UnmarshalStrict(plain, &entry); err != nil {
		return nil, err
	}
	if entry.Version != 1 {
		return nil, fmt.Errorf("unsupported version %d", entry.Version)
	}
	return &entry, nil
}

// saveLocked writes the cache file, or removes it if there are no grants.
func (c *paramCache) saveLocked() error {
	if c.current == nil || len(c.current.Granted.Grants) == 0 {
		if err := os.Remove(c.file()); !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return nil
	}

	b, err := secrets.SealFile(wire.MustMarshal(c.current), c.host.Key().Public())
	if err != nil {
		return err
	}
	if err := private.Replace(c.file(), b, 0o600); err != nil {
		return err
	}
	c.saved = c.host.Now()
	return nil
}
