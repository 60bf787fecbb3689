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
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/user"
	"strconv"
	"strings"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/awsjson"
	"fleet/node/lib/listeners"
	"fleet/node/lib/sleep"
	"fleet/node/peer/rpc"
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
)

// Host is the part of the host that Apps depends on.
type Host interface {
	Key() identity.PrivateKey
	Voters() []fleet.NodeID
	RPC() *rpc.Client
	File(name string) string
	Log(component string) *slog.Logger
	Now() time.Time
	Left() bool
}

// Apps is the parameter server. It runs on every host.
type Apps struct {
	host    Host
	socket  string // the agent's socket path; "" for none
	address string // the TCP listen address, such as "127.0.0.1:779"; empty if disabled
	cache   *paramCache

	mu        sync.Mutex // guards the rest
	denied    time.Time  // when a read was last denied
	listenErr error      // why listening on address failed
	accounts  map[string]account
}

// account is a cached account lookup.
type account struct {
	uid     string // "" if the account does not exist
	at      time.Time
	claimed string // if a caller with this account name triggered the lookup, that caller's UID
}

// New returns a server that listens on a loopback address and on a socket next to the agent's.
// Either may be "".
func New(host Host, socket, address string) *Apps {
	return &Apps{host: host, socket: socket, address: address, cache: &paramCache{host: host}, accounts: map[string]account{}}
}

// Run serves until ctx is done.
func (apps *Apps) Run(ctx context.Context) error {
	if err := apps.cache.load(); err != nil {
		apps.log().Warn("failed to load the parameter cache", "err", err)
	}

	var wg sync.WaitGroup
	defer wg.Wait()
	if apps.socket != "" {
		wg.Go(func() { apps.serveWithRetry(ctx, "unix", apps.socket+SocketSuffix) })
	}
	if apps.address != "" {
		wg.Go(func() { apps.serveWithRetry(ctx, "tcp", apps.address) })
	}

	for waited := time.Duration(0); ; waited += retryEvery {
		if apps.refreshDue(waited) {
			if _, _, err := apps.cache.get(ctx, allowCached); err != nil && ctx.Err() == nil {
				apps.log().Debug("failed to refresh parameters", "err", err)
			}
		}
		if !sleep.For(ctx, retryEvery) {
			return nil
		}
	}
}

// refreshDue reports whether Run should refresh the cache. waited is the sum of its pauses, and so
// a multiple of retryEvery, as refreshEvery is.
func (apps *Apps) refreshDue(waited time.Duration) bool {
	apps.mu.Lock()
	defer apps.mu.Unlock()
	scheduled := waited%refreshEvery == 0
	recentlyDenied := apps.host.Now().Sub(apps.denied) < retryFor
	return scheduled || recentlyDenied
}

// noteDenial records the time of a denied read, and returns a hint to append to the error
// message. age is the age of the cache if no voter responded, and otherwise 0.
func (apps *Apps) noteDenial(age time.Duration) string {
	apps.mu.Lock()
	defer apps.mu.Unlock()
	apps.denied = apps.host.Now()
	if age > 0 {
		return fmt.Sprintf("; this is a cached answer from %s ago, because no voter is reachable or the fleet has no quorum",
			age.Round(time.Second))
	}
	return "; if a grant exists, its owner may have lost access (see: fleet param grant ls)"
}

func (apps *Apps) log() *slog.Logger { return apps.host.Log("apps") }

// Warnings reports a failure to listen on the address, if this host has any grants.
func (apps *Apps) Warnings() []fleet.Warning {
	apps.mu.Lock()
	defer apps.mu.Unlock()
	if apps.listenErr == nil || !apps.cache.hasGrants() {
		return nil
	}
	return []fleet.Warning{warning.ParametersNotServed.With(apps.address, apps.listenErr)}
}

// serveWithRetry serves on address, and retries whenever listening fails.
func (apps *Apps) serveWithRetry(ctx context.Context, network, address string) {
	for ctx.Err() == nil {
		l, err := listen(network, address)
		if network == "tcp" {
			apps.mu.Lock()
			apps.listenErr = err
			apps.mu.Unlock()
		}
		if err == nil {
			err = apps.serve(ctx, l)
		}
		if err != nil {
			apps.log().Debug("failed to serve parameters", "addr", address, "err", err)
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

type callerKey struct{}

// caller is the account at the other end of a connection.
type caller struct {
	uid   uint32
	local bool // connected over the Unix socket
	err   error
}

// contextWithCaller identifies the account that opened c, for all requests on that connection.
func contextWithCaller(ctx context.Context, c net.Conn) context.Context {
	if limited, ok := c.(*listeners.LimitedConn); ok {
		c = limited.Conn
	}
	uid, err := uidOf(c)
	_, local := c.(*net.UnixConn)
	return context.WithValue(ctx, callerKey{}, caller{uid, local, err})
}

func (apps *Apps) serve(ctx context.Context, l net.Listener) error {
	server := &http.Server{
		Handler:           apps,
		ReadHeaderTimeout: 5 * time.Second,
		ReadTimeout:       10 * time.Second,
		WriteTimeout:      20 * time.Second,
		IdleTimeout:       idle,
		MaxHeaderBytes:    32 << 10, // leaves room for a session token
		ErrorLog:          slog.NewLogLogger(apps.log().Handler(), slog.LevelDebug),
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

// ServeHTTP answers one request.
func (apps *Apps) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	answer, age, err := apps.answer(r)
	if age > 0 {
		w.Header().Set(AgeHeader, strconv.Itoa(int(age.Seconds())))
	}

	var body []byte
	if err == nil {
		body, err = json.Marshal(answer)
	}

	if apiErr, ok := errors.AsType[*fleet.Error](err); ok && apiErr.Code != "" {
		awsjson.WriteError(w, apiErr.Code, apiErr.Message)
	} else if err != nil {
		awsjson.WriteError(w, awsjson.Internal, err.Error())
	} else {
		awsjson.Write(w, http.StatusOK, body)
	}
}

// answer runs the operation that a request names. age is that of the cached values if no voter is
// reachable. It can be set together with an error, because a denial can come from the cache too.
func (apps *Apps) answer(r *http.Request) (_ any, age time.Duration, _ error) {
	who, _ := r.Context().Value(callerKey{}).(caller)
	if err := apps.checkRequest(r, who); err != nil {
		return nil, 0, err
	}

	operation, _ := strings.CutPrefix(r.Header.Get("X-Amz-Target"), target)
	serve, known := operations[operation]
	if !known {
		return nil, 0, awsjson.Errorf("UnknownOperationException",
			"unsupported operation %.80q: this endpoint only reads parameters; set them with fleet param put", operation)
	}
	body, err := readBody(r.Body)
	if err != nil {
		return nil, 0, err
	}

	entry, age, err := apps.cache.get(r.Context(), allowCached)
	if err != nil {
		return nil, 0, awsjson.Errorf("ServiceUnavailable", "%v", err)
	}

	number := strconv.FormatUint(uint64(who.uid), 10)
	name := number
	if u, err := user.LookupId(number); err == nil {
		name = u.Username
	}
	v := &view{
		cacheEntry: entry,
		operation:  operation,
		account:    name,
		isCaller:   func(user string) bool { return apps.isAccount(user, number, name) },
	}

	result, err := serve(v, body)
	if apiErr, ok := errors.AsType[*fleet.Error](err); ok && apiErr.Code == awsjson.AccessDenied {
		apiErr.Message += apps.noteDenial(age)
	}
	return result, age, err
}

// checkRequest rejects requests that an SDK on this host would not send.
func (apps *Apps) checkRequest(r *http.Request, who caller) error {
	denied := func(format string, args ...any) error {
		return awsjson.Errorf("AccessDeniedException", format, args...)
	}
	if who.err != nil {
		return denied("cannot identify the calling account: %v", who.err)
	}
	for _, header := range []string{"Origin", "Referer", "Forwarded", "X-Forwarded-For", "X-Forwarded-Host", "X-Real-Ip", "Via"} {
		if r.Header.Get(header) != "" {
			return denied("requests from browsers and proxies are not allowed (%s)", header)
		}
	}

	switch {
	case r.Method != http.MethodPost || r.URL.Path != "/":
		return denied("only POST / is supported, as sent by the AWS SDKs")
	case !strings.HasPrefix(r.Header.Get("X-Amz-Target"), target):
		return denied("the request has no X-Amz-Target header for SSM")
	case who.local:
		return nil
	case !strings.HasPrefix(r.Header.Get("Authorization"), "AWS4-"):
		return denied("the request is not signed: any key works, for example AWS_ACCESS_KEY_ID=fleet AWS_SECRET_ACCESS_KEY=fleet")
	}

	_, port, _ := net.SplitHostPort(apps.address)
	if r.Host != apps.address && r.Host != "localhost:"+port {
		return denied("invalid Host header %.100q: expected %s", r.Host, apps.address)
	}
	return nil
}

// isAccount reports whether an account name in a grant resolves to uid. callerName is that
// UID's current name. Lookups are cached for accountTTL.
func (apps *Apps) isAccount(name, uid, callerName string) bool {
	if name == "root" {
		return uid == "0" || uid == strconv.Itoa(os.Geteuid()) // the account of an unprivileged agent can read the host's keys anyway
	}
	if name == uid {
		return true
	}

	apps.mu.Lock()
	known, found := apps.accounts[name]
	apps.mu.Unlock()

	// If the caller has this name but not the cached UID, the account is new or was renumbered. That
	// causes an early lookup, but only one: claimed remembers the UID for which it was made.
	now := apps.host.Now()
	contradicted := name == callerName && known.uid != uid && known.claimed != uid
	expired := now.Sub(known.at).Abs() > accountTTL
	if found && !contradicted && !expired {
		return known.uid == uid
	}

	current := account{at: now} // if the lookup fails, the empty UID matches no caller
	if a, err := process.LookupUser(cmp.Or(name, "nobody")); err == nil {
		current.uid = a.UID
	}
	if name == callerName {
		current.claimed = uid
	}

	apps.mu.Lock()
	apps.accounts[name] = current // bounded by the number of accounts in grants
	apps.mu.Unlock()
	return current.uid == uid
}
