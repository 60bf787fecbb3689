package paramendpoint

// A grant lets a host read the parameters below a path. This file caches all parameters that the
// host's grants cover. Nearly every read first asks a voter whether the cache is current, by sending
// its digest. If no voter answers, the read gets the cached values, so that applications keep
// working during an outage.

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/peer/rpc"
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

	backoff := sleep.Backoff{First: firstPause, Max: firstFetchTimeout}
	for {
		resp, err := c.askVoters(ctx, &rpc.GrantedRequest{}, firstFetchTimeout)
		if fleet.KindOf(err) != fleet.Unavailable || ctx.Err() != nil {
			return resp, err
		}

		pause := backoff.Next()
		if withJitter := pause/2 + rand.N(pause); !sleep.For(ctx, withJitter) {
			return resp, err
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

// last returns the cache without refreshing it, or nil.
func (c *paramCache) last() *cacheEntry {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.current
}

// hasGrants reports whether any grant applies to this host.
func (c *paramCache) hasGrants() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.current != nil && len(c.current.Granted.Grants) > 0
}
