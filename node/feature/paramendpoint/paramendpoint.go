// Package paramendpoint serves parameters to the applications on a host, without credentials. Grants
// define which hosts and accounts may read which paths, and the kernel identifies the calling
// account.
//
// It implements the SSM API, so SDKs and tools need only its address. That is a loopback port
// below 1024, so that no other account can bind it while the agent is stopped, and then
// capture secrets or serve false values. Requests from browsers and proxies are rejected,
// because web pages and port forwards can reach loopback on behalf of other users. The same
// API is served on a Unix socket, for "fleet param".
//
// Values come from a cache of the last voter response. Reads refresh the cache, and stale
// values are served for up to MaxAge while no voter is reachable.
package paramendpoint

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"net/http"
	"os"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/awsjson"
	"fleet/node/lib/listeners"
	"fleet/node/lib/sleep"
	"fleet/node/peer/rpc"
	"fleet/node/spec/verdict"
	"fleet/node/spec/warning"
	"fleet/node/system/process"
)

const (
	// SocketSuffix is appended to the agent's socket path to form this server's.
	SocketSuffix = ".apps"

	// AgeHeader holds the age of cached values in seconds, when no voter is reachable.
	AgeHeader = "Fleet-Age"

	target       = awsjson.TargetPrefix
	refreshEvery = 5 * time.Minute  // keeps the cache fresh when there are no reads
	retryEvery   = 30 * time.Second // refresh interval after a denial, since the grant may be restored
	retryFor     = time.Hour        // how long after a denial retryEvery applies
	openEvery    = 30 * time.Second // interval between attempts to listen
	idle         = time.Minute
	maxConns     = 1024
	accountTTL   = time.Minute // how long an account's UID is cached
	amzJSON      = awsjson.ContentType

	checkReadersEvery = time.Minute // refresh interval while a program that has read parameters is running
)

// Host is the part of the host that Endpoint depends on.
type Host interface {
	Key() identity.PrivateKey
	Voters() []fleet.NodeID
	RPC() *rpc.Client
	File(name string) string
	Log(component string) *slog.Logger
	Now() time.Time
	Left() bool
}

// Endpoint is the parameter server. It runs on every host.
type Endpoint struct {
	// OnCommandRead is told what the scripts of a command or an association read. It may be nil.
	OnCommandRead func(command fleet.CommandID, read verdict.Read)

	host    Host
	socket  string // the agent's socket path; "" for none
	address string // the TCP listen address, such as "127.0.0.1:779"; empty if disabled
	cache   *paramCache
	loaded  sync.Once // of the cache file
	readers readerTable

	mu        sync.Mutex // guards the rest
	denied    time.Time  // when a read was last denied
	listenErr error      // why listening on address failed
	accounts  map[string]account
	watchers  []*watcher // replaced on each change
}

// New returns a server that listens on a loopback address and on a socket next to the agent's.
// Either may be "".
func New(host Host, socket, address string) *Endpoint {
	return &Endpoint{
		host:     host,
		socket:   socket,
		address:  address,
		cache:    &paramCache{host: host},
		readers:  readerTable{reads: map[process.Identity]map[string]verdict.Read{}},
		accounts: map[string]account{},
	}
}

// Run serves until ctx is done.
func (e *Endpoint) Run(ctx context.Context) error {
	e.loadCache()
	if err := e.readers.load(e.host.File(readersFile)); err != nil {
		e.log().Warn("failed to load which programs have read parameters", "err", err)
	}
	defer e.finish()

	var wg sync.WaitGroup
	defer wg.Wait()
	if e.socket != "" {
		wg.Go(func() { e.serveWithRetry(ctx, "unix", e.socket+SocketSuffix) })
	}
	if e.address != "" {
		wg.Go(func() { e.serveWithRetry(ctx, "tcp", e.address) })
	}

	for waited := time.Duration(0); ; waited += retryEvery {
		e.saveReaders()
		if e.refreshDue(waited) {
			if _, _, err := e.read(ctx, allowCached); err != nil && ctx.Err() == nil {
				e.log().Debug("failed to refresh parameters", "err", err)
			}
		}
		if !sleep.For(ctx, retryEvery) {
			return nil
		}
	}
}

func (e *Endpoint) loadCache() {
	e.loaded.Do(func() {
		if err := e.cache.load(); err != nil {
			e.log().Warn("failed to load the parameter cache", "err", err)
		}
	})
}

// finish saves what the next agent needs. A host that has left the fleet has none, and keeps no secrets.
func (e *Endpoint) finish() {
	e.saveReaders()
	if !e.host.Left() {
		return
	}
	if err := e.cache.forget(); err != nil {
		e.log().Warn("failed to remove the parameter cache", "err", err)
	}
}

// refreshDue reports whether Run should refresh the cache. waited is the sum of its pauses, and so
// a multiple of retryEvery, as refreshEvery is.
func (e *Endpoint) refreshDue(waited time.Duration) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	scheduled := waited%refreshEvery == 0
	recentlyDenied := e.host.Now().Sub(e.denied) < retryFor
	hasReadersToCheck := waited%checkReadersEvery == 0 && !e.readers.isEmpty()
	return scheduled || recentlyDenied || hasReadersToCheck
}

// noteDenial records the time of a denied read, and returns a hint to append to the error
// message. age is the age of the cache if no voter responded, and otherwise 0.
func (e *Endpoint) noteDenial(age time.Duration) string {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.denied = e.host.Now()
	if age > 0 {
		return fmt.Sprintf("; this is a cached answer from %s ago, because no voter is reachable or the fleet has no quorum",
			age.Round(time.Second))
	}
	return "; if a grant exists, its owner may have lost access (see: fleet param grant ls)"
}

func (e *Endpoint) log() *slog.Logger { return e.host.Log("apps") }

// Warnings reports the applications that cannot read parameters, or have old values.
func (e *Endpoint) Warnings() []fleet.Warning {
	return append(e.listenWarnings(), e.outdatedWarnings()...)
}

// listenWarnings reports a failure to listen on the address, if this host has any grants.
func (e *Endpoint) listenWarnings() []fleet.Warning {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.listenErr == nil || !e.cache.hasGrants() {
		return nil
	}
	return []fleet.Warning{warning.ParametersNotServed.With(e.address, e.listenErr)}
}

// serveWithRetry serves on address, and retries whenever listening fails.
func (e *Endpoint) serveWithRetry(ctx context.Context, network, address string) {
	for ctx.Err() == nil {
		l, err := listen(network, address)
		if network == "tcp" {
			e.mu.Lock()
			e.listenErr = err
			e.mu.Unlock()
		}
		if err == nil {
			err = e.serve(ctx, l)
		}
		if err != nil {
			e.log().Debug("failed to serve parameters", "addr", address, "err", err)
		}
		sleep.For(ctx, openEvery)
	}
}

// listen opens a listener. Any account may connect, since each caller is identified by UID.
func listen(network, address string) (net.Listener, error) {
	if network == "tcp" {
		return net.Listen(network, address)
	}

	if err := os.Remove(address); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	l, err := net.Listen(network, address)
	if err != nil {
		return nil, err
	}
	if err := os.Chmod(address, 0o666); err != nil {
		return nil, errors.Join(err, l.Close())
	}
	return l, nil
}

func (e *Endpoint) serve(ctx context.Context, l net.Listener) error {
	server := &http.Server{
		Handler:           e,
		ReadHeaderTimeout: 5 * time.Second,
		ReadTimeout:       10 * time.Second,
		WriteTimeout:      20 * time.Second,
		IdleTimeout:       idle,
		MaxHeaderBytes:    32 << 10, // leaves room for a session token
		ErrorLog:          slog.NewLogLogger(e.log().Handler(), slog.LevelDebug),
		ConnContext:       contextWithCaller,
	}
	stop := context.AfterFunc(ctx, func() { _ = server.Close() })
	defer stop()

	err := server.Serve(listeners.Limit(l, maxConns))
	if errors.Is(err, http.ErrServerClosed) {
		return nil
	}
	return err
}
