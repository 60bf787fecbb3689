package paramendpoint

// The kernel identifies a caller by UID, but the grants that permit reading parameters list account
// names. This file identifies the caller, and matches it with those names.

import (
	"cmp"
	"context"
	"net"
	"os"
	"strconv"
	"time"

	"fleet/node/lib/listeners"
	"fleet/node/system/process"
)

type callerKey struct{}

// caller is the account at the other end of a connection.
type caller struct {
	uid   uint32
	pid   int  // 0 if unknown, as over TCP
	local bool // connected over the Unix socket
	err   error
}

// contextWithCaller identifies the account that opened c, for all requests on that connection.
func contextWithCaller(ctx context.Context, c net.Conn) context.Context {
	if limited, ok := c.(*listeners.LimitedConn); ok {
		c = limited.Conn
	}
	uid, pid, err := peerOf(c)
	_, local := c.(*net.UnixConn)
	return context.WithValue(ctx, callerKey{}, caller{uid, pid, local, err})
}

// account is a cached account lookup.
type account struct {
	uid     string // "" if the account does not exist
	at      time.Time
	claimed string // if a caller with this account name triggered the lookup, that caller's UID
}

// isAccount reports whether an account name in a grant resolves to uid. callerName is that
// UID's current name. Lookups are cached for accountTTL.
func (e *Endpoint) isAccount(name, uid, callerName string) bool {
	if name == "root" {
		return uid == "0" || uid == strconv.Itoa(os.Geteuid()) // the account of an unprivileged agent can read the host's keys anyway
	}
	if name == uid {
		return true
	}

	e.mu.Lock()
	known, found := e.accounts[name]
	e.mu.Unlock()

	// If the caller has this name but not the cached UID, the account is new or was renumbered. That
	// causes an early lookup, but only one: claimed remembers the UID for which it was made.
	now := e.host.Now()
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

	e.mu.Lock()
	e.accounts[name] = current // bounded by the number of accounts in grants
	e.mu.Unlock()
	return current.uid == uid
}
