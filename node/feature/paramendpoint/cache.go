package paramendpoint

// A grant lets a host read the parameters below a path. This file caches all parameters that the
// host's grants cover. Nearly every read first asks a voter whether the cache is current, by sending
// its digest. If no voter answers, the read gets the cached values, so that applications keep
// working during an outage.

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/private"
	"fleet/node/lib/wire"
	"fleet/node/peer/rpc"
	"fleet/node/secrets"
	"fleet/node/spec/paramstore"
)

const (
	// cacheTTL is how long a voter's response is reused, so that an application that reads twenty
	// parameters at startup causes one RPC.
	cacheTTL = 100 * time.Millisecond

	// fetchTimeout is how long a read waits for a voter before falling back to the cache. For
	// failureBackoff after that, reads do not wait at all.
	fetchTimeout   = 2 * time.Second
	failureBackoff = 10 * time.Second

	// firstFetchTimeout replaces fetchTimeout while the cache is empty, so that applications can
	// start. The fetch is retried with backoff, because thousands of hosts may start at once and a
	// voter serves only a few hundred at a time.
	firstFetchTimeout = 9 * time.Second
	firstPause        = 50 * time.Millisecond

	// MaxAge is how long cached values are served while no voter is reachable.
	MaxAge = 72 * time.Hour

	saveEvery    = 10 * time.Minute // how often the timestamp of an unchanged cache is saved
	maxCacheSize = 64 << 20
)

// cacheEntry is the stored form of the parameters granted to a host.
type cacheEntry struct {
	Version uint8               `msgpack:"v"`
	At      int64               `msgpack:"a"` // when a voter last confirmed the values, by this host's clock
	Granted rpc.GrantedResponse `msgpack:"g"`
}

// paramCache holds the last voter response in memory and on disk. The file is encrypted to
// this host's key, so a copy of the file alone is useless.
type paramCache struct {
	host Host

	mu       sync.Mutex  // guards the rest
	current  *cacheEntry // nil if the cache is empty
	saved    time.Time
	failed   time.Time     // time of the last failed fetch; zero after a success
	inFlight chan struct{} // closed when the current fetch ends; nil if there is none
	began    time.Time     // start time of the last successful fetch
	paused   bool          // see rpc.GrantedResponse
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

// Values for the force argument of get.
const (
	allowCached = false
	forceFetch  = true
)

// get returns the current parameters or, if no voter is reachable, the cached ones and their
// age. With force, it ignores the outcome of earlier fetches.
//
// Concurrent reads share one fetch. A read accepts its result only if it began at most cacheTTL
// before the read, so a read that joins an older fetch goes on to wait for the next one.
func (c *paramCache) get(ctx context.Context, force bool) (_ *cacheEntry, age time.Duration, err error) {
	if c.host.Left() {
		return nil, 0, errors.Join(fleet.Errorf(fleet.Denied, "this host is no longer a member of the fleet"), c.forget())
	}

	asked := c.host.Now()
	for {
		c.mu.Lock()
		entry, age, fetchDone, err := c.readOrFetchLocked(asked, force)
		c.mu.Unlock()
		if fetchDone == nil {
			return entry, age, err
		}

		select {
		case <-fetchDone:
		case <-ctx.Done():
			return nil, 0, context.Cause(ctx)
		}
	}
}

// readOrFetchLocked makes one attempt at a read that began at asked, and starts a fetch unless the
// cache is fresh. It returns either the results of get, or a channel to wait on before the next attempt.
func (c *paramCache) readOrFetchLocked(
	asked time.Time, force bool,
) (entry *cacheEntry, age time.Duration, fetchDone <-chan struct{}, err error) {
	ttl, backoff := cacheTTL, failureBackoff
	if force {
		ttl, backoff = 0, 0
	}

	if fresh := asked.Sub(c.began) <= ttl; fresh {
		return c.current, 0, nil, nil
	}
	if c.inFlight == nil {
		c.inFlight = make(chan struct{})
		go c.fetch(c.inFlight) // has its own timeout
	}

	// During the backoff, the fetch still starts, but a read with cached values does not wait for it.
	failedDuringRead := !c.failed.Before(asked)
	backingOff := c.current != nil && asked.Sub(c.failed) <= backoff
	if failedDuringRead || backingOff {
		entry, age, err = c.staleLocked()
		return entry, age, nil, err
	}
	return nil, 0, c.inFlight, nil
}

func (c *paramCache) forget() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.current = nil
	return c.saveLocked()
}

// staleLocked returns the cached parameters and their age, for a read that no voter has answered.
func (c *paramCache) staleLocked() (*cacheEntry, time.Duration, error) {
	if c.current == nil {
		return nil, 0, fleet.Errorf(fleet.Unavailable, "no voter is reachable, and this host has no cached parameters")
	}
	age := c.host.Now().Sub(time.Unix(0, c.current.At))
	if age < 0 || age > MaxAge {
		return nil, 0, fleet.Errorf(fleet.Unavailable, "no voter is reachable, and the cached parameters are older than %s", MaxAge)
	}
	return c.current, age, nil
}

// fetch refreshes the cache from the voters, and closes done.
func (c *paramCache) fetch(done chan struct{}) {
	began := c.host.Now()
	resp, err := c.requestUpdate()

	c.mu.Lock()
	defer c.mu.Unlock()
	defer close(done)
	c.inFlight = nil

	var saveErr error
	switch {
	case fleet.KindOf(err) == fleet.Denied: // this host was removed from the fleet
		c.current = nil
		c.began = began
		c.failed = time.Time{}
		saveErr = c.saveLocked()
	case err != nil:
		if c.failed.IsZero() {
			c.host.Log("apps").Warn("no voter is reachable; serving cached parameters", "err", err)
		}
		c.failed = c.host.Now()
	default:
		saveErr = c.updateLocked(resp, began)
	}
	if saveErr != nil {
		c.host.Log("apps").Warn("failed to save the parameter cache", "err", saveErr)
	}
}

// requestUpdate asks the voters for the granted parameters. While the cache is empty, there is
// nothing to fall back on, so it waits longer and retries.
func (c *paramCache) requestUpdate() (*rpc.GrantedResponse, error) {
	c.mu.Lock()
	if c.current == nil {
		c.mu.Unlock()
		return c.requestWithRetries()
	}
	req := &rpc.GrantedRequest{Held: c.current.Granted.Digest, Since: c.current.At}
	c.mu.Unlock()

	ctx, cancel := context.WithTimeout(context.Background(), fetchTimeout)
	defer cancel()
	return c.askVoters(ctx, req, fetchTimeout)
}

// requestWithRetries asks for all granted parameters until a voter answers, for up to firstFetchTimeout.
func (c *paramCache) requestWithRetries() (*rpc.GrantedResponse, error) {
	ctx, cancel := context.WithTimeout(context.Background(), firstFetchTimeout)
	defer cancel()

	for pause := firstPause; ; pause *= 2 {
		resp, err := c.askVoters(ctx, &rpc.GrantedRequest{}, firstFetchTimeout)
		if fleet.KindOf(err) != fleet.Unavailable || ctx.Err() != nil {
			return resp, err
		}

		withJitter := pause/2 + rand.N(pause)
		select {
		case <-ctx.Done():
			return resp, err
		case <-time.After(withJitter):
		}
	}
}

// updateLocked stores the response to a fetch that started at began.
func (c *paramCache) updateLocked(resp *rpc.GrantedResponse, began time.Time) error {
	c.began = began
	c.failed = time.Time{}
	c.paused = resp.Paused

	same := c.current != nil && resp.Digest == c.current.Granted.Digest
	if same {
		resp = &c.current.Granted // the voter does not send unchanged parameters again
	} else if resp.Paused {
		// The fleet was restored from a backup, so this host may have newer values than the voters.
		var cached rpc.GrantedResponse
		if c.current != nil {
			cached = c.current.Granted
		}
		resp = mergeRestored(cached, resp)
	}
	c.current = &cacheEntry{Version: 1, At: began.UnixNano(), Granted: *resp}

	if same && c.host.Now().Sub(c.saved) < saveEvery {
		return nil
	}
	return c.saveLocked()
}

func (c *paramCache) askVoters(ctx context.Context, req *rpc.GrantedRequest, wait time.Duration) (*rpc.GrantedResponse, error) {
	nextVoterAfter := wait / 2
	resp, err := rpc.CallAnyVoter(ctx, rpc.MethodGranted, c.host.RPC(), c.host.Voters(), nextVoterAfter, req)
	if err != nil && fleet.KindOf(err) != fleet.Denied {
		err = fleet.Errorf(fleet.Unavailable, "no voter is reachable: %w", err)
	}
	return resp, err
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

// hasGrants reports whether any grant applies to this host.
func (c *paramCache) hasGrants() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.current != nil && len(c.current.Granted.Grants) > 0
}

// Secret returns a version of a parameter for use in a command.
func (apps *Apps) Secret(ctx context.Context, name string, version uint32) (string, error) {
	v, err := apps.Parameter(ctx, name, fmt.Sprint(version))
	if err != nil {
		return "", err
	}
	return v.Content, nil
}

// Parameter returns a parameter for use in a command, which reads with root's permissions.
// selector is a version, a label, or "" for the default.
func (apps *Apps) Parameter(ctx context.Context, name, selector string) (*paramstore.Version, error) {
	v, err := apps.parameter(ctx, name, selector, allowCached)
	if kind := fleet.KindOf(err); kind == fleet.Denied || kind == fleet.NotFound { // the grant or version may be newer than the cache
		return apps.parameter(ctx, name, selector, forceFetch)
	}
	return v, err
}

func (apps *Apps) parameter(ctx context.Context, name, selector string, force bool) (*paramstore.Version, error) {
	entry, age, err := apps.cache.get(ctx, force)
	if err != nil {
		return nil, err
	}
	entry, err = apps.cache.refetchIfPaused(ctx, entry)
	if err != nil {
		return nil, err
	}

	if !entry.allows(name, func(user string) bool { return user == "root" }) {
		return nil, fleet.Errorf(fleet.Denied, "no grant lets this host read %s%s", name, apps.noteDenial(age)).
			WithHint("to create a grant: fleet param grant put %s --label KEY=VALUE", name)
	}

	if v := selectVersion(entry.find(name), selector); v != nil {
		return v, nil
	}
	if selector == "" {
		return nil, fleet.Errorf(fleet.NotFound, "the parameter %s does not exist", name)
	}
	return nil, fleet.Errorf(fleet.NotFound, "version %s of %s is not available on this host", selector, name)
}
