package transport

import (
	"errors"
	"log/slog"
	"net"
	"sync"
	"time"

	"fleet/node/fleet"
)

// refusalInterval is the minimum interval between warnings about refused connections, so that
// an attacker cannot fill the disk with logs.
const refusalInterval = 10 * time.Second

// RefusalLog logs refused connections: one per interval at Warn, with the number suppressed,
// and the rest at Debug. It is safe for concurrent use.
type RefusalLog struct {
	log *slog.Logger

	mu      sync.Mutex // guards the rest
	last    time.Time
	skipped int
}

// NewRefusalLog returns a RefusalLog that writes to log.
func NewRefusalLog(log *slog.Logger) *RefusalLog { return &RefusalLog{log: log} }

// Connection logs a refused connection. Errors without a kind come from port scanners or
// network faults and need no action, so they are logged at Debug.
func (l *RefusalLog) Connection(now time.Time, from net.Addr, p Proto, err error) {
	if fleet.KindOf(err) == fleet.Other && !errors.Is(err, errOverLimit) {
		l.log.Debug("handshake failed", "addr", from.String(), "proto", string(p), "err", err)
		return
	}

	l.mu.Lock()
	quiet := !l.last.IsZero() && now.Sub(l.last) < refusalInterval
	skipped := l.skipped
	if quiet {
		l.skipped++
	} else {
		l.last = now
		l.skipped = 0
	}
	l.mu.Unlock()

	if quiet {
		l.log.Debug("connection refused", "addr", from.String(), "proto", string(p), "err", err)
		return
	}
	l.log.Warn("connection refused", "addr", from.String(), "proto", string(p), "err", err, "suppressed", skipped)
}
