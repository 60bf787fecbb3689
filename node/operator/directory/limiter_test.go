package directory

import (
	"net/netip"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"fleet/node/fleet"
)

var (
	noon   = time.Date(2020, 1, 1, 12, 0, 0, 0, time.UTC)
	office = netip.MustParseAddr("192.0.2.1")
)

func numbered(i int) netip.Addr {
	return netip.AddrFrom4([4]byte{10, byte(i >> 16), byte(i >> 8), byte(i)})
}

// attempt starts a login and expects it to be throttled for wait, or admitted if wait is 0.
func attempt(t *testing.T, l *Limiter, source netip.Addr, user string, now time.Time, wait time.Duration) (succeeded func()) {
	t.Helper()
	succeeded, err := l.Begin(source, "corp", user, now)
	if fleet.RetryAfterOf(err) != wait || (fleet.KindOf(err) == fleet.Throttled) != (wait > 0) {
		t.Fatalf("%q from %s: got %v for %s, want %s", user, source, err, fleet.RetryAfterOf(err), wait)
	}
	return succeeded
}

func TestLimiterCountsAccounts(t *testing.T) {
	l := NewLimiter()
	for range 4 {
		attempt(t, l, office, "alice", noon, 0)
	}
	for range 2 * sourceBurst { // a success costs nothing, and clears no failure
		succeeded := attempt(t, l, office, "alice", noon, 0)
		succeeded()
		succeeded()
	}
	attempt(t, l, office, "alice", noon, 0)
	for i, user := range []string{"ALICE", " alice\n", `CORP\alice`, "alice@example.org", "ａlice", "ali\u200bce", "álice"} {
		attempt(t, l, numbered(i), user, noon, time.Minute)
	}
	for i := range 2 * limiterSlots {
		l.Begin(numbered(i), "corp", strconv.Itoa(i), noon)
	}
	attempt(t, l, office, "alice", noon.Add(59*time.Second+1), time.Second)
	attempt(t, l, office, "alice", noon.Add(time.Minute), 0)
	attempt(t, l, office, "alice", noon.Add(time.Minute), time.Minute)
}

func TestLimiterCountsSources(t *testing.T) {
	for first, same := range map[string]string{"192.0.2.1": "::ffff:192.0.2.1", "2001:db8::1": "2001:db8::ffff:2%eth0"} {
		l := NewLimiter()
		for i := range sourceBurst {
			attempt(t, l, netip.MustParseAddr(first), strconv.Itoa(i), noon, 0)
		}
		attempt(t, l, netip.MustParseAddr(same), "alice", noon, sourceInterval)

		// Try two other networks: one might share the throttled network's hash slot by chance, but
		// hardly both.
		_, a := l.Begin(netip.MustParseAddr("2001:db8:0:1::1"), "corp", "alice", noon)
		_, b := l.Begin(netip.MustParseAddr("192.0.2.2"), "corp", "alice", noon)
		if a != nil && b != nil {
			t.Errorf("other networks are throttled: %v", a)
		}
	}
}

func TestLimiterCountsParallelAttempts(t *testing.T) {
	l := NewLimiter()
	var admitted atomic.Int32
	var group sync.WaitGroup
	for i := range 50 {
		group.Go(func() {
			if _, err := l.Begin(numbered(i), "corp", "alice", noon); err == nil {
				admitted.Add(1)
			}
		})
	}
	group.Wait()
	if admitted.Load() != accountBurst {
		t.Errorf("%d attempts were admitted", admitted.Load())
	}
}
