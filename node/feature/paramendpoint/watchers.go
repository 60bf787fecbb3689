package paramendpoint

// This file tells running commands which secrets their accounts may read, so that they can mask them.
// It uses only the cache. A read can refresh the cache, so the commands learn of a new secret before any
// reader gets it.

import (
	"context"
	"slices"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/definition"
	"fleet/node/system/process"
)

// A watcher is a running command.
type watcher struct {
	account process.Account
	add     func(secrets ...[]byte)

	mu   sync.Mutex   // held while add runs
	seen fleet.Digest // of the parameters that it was last told about
}

// WatchSecrets calls add with all versions of the secrets that an account may read: at once, and again
// when they change, until stop is called.
func (e *Endpoint) WatchSecrets(account process.Account, add func(secrets ...[]byte)) (stop func()) {
	e.loadCache() // a command can start before Run does

	w := &watcher{account: account, add: add}
	e.mu.Lock()
	e.watchers = append(slices.Clip(e.watchers), w)
	e.mu.Unlock()
	e.update(w, e.cache.last())

	return func() {
		e.mu.Lock()
		defer e.mu.Unlock()
		e.watchers = slices.DeleteFunc(slices.Clone(e.watchers), func(other *watcher) bool { return other == w })
	}
}

// read is like paramCache.get, but first passes the secrets to all watchers.
func (e *Endpoint) read(ctx context.Context, force bool) (*cacheEntry, time.Duration, error) {
	entry, age, err := e.cache.get(ctx, force)
	e.updateWatchers(entry)
	return entry, age, err
}

func (e *Endpoint) updateWatchers(entry *cacheEntry) {
	e.mu.Lock()
	watchers := e.watchers
	e.mu.Unlock()

	for _, w := range watchers {
		e.update(w, entry)
	}
}

// update passes the secrets of entry, which may be nil, to a watcher that does not have them yet.
func (e *Endpoint) update(w *watcher, entry *cacheEntry) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if entry == nil || entry.Granted.Digest == w.seen {
		return
	}

	w.seen = entry.Granted.Digest
	w.add(entry.secrets(func(user string) bool {
		return w.account.Own || e.isAccount(user, w.account.UID, w.account.Name) // the agent's own account counts as root
	})...)
}

// secrets returns the values of the secrets that a caller may read. isCaller is as in allows.
func (e *cacheEntry) secrets(isCaller func(user string) bool) (values [][]byte) {
	for _, p := range e.Granted.Parameters {
		for _, v := range p.Versions {
			if v.Attributes[definition.ParameterType] == definition.TypeSecureString && e.allows(p.Name, isCaller) {
				values = append(values, v.Value)
			}
		}
	}
	return values
}
