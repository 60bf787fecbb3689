package directory

import (
	"hash/maphash"
	"net/netip"
	"strings"
	"sync"
	"time"
	"unicode"

	"golang.org/x/text/cases"
	"golang.org/x/text/unicode/norm"

	"fleet/node/fleet"
)

const (
	accountBurst, accountInterval = 5, time.Minute
	sourceBurst, sourceInterval   = 60, 5 * time.Second

	limiterSlots = 1 << 16
)

// Limiter limits failed logins for each account and each source address. It is safe for concurrent use.
//
// Keys are hashed into fixed tables with a secret seed. Nothing is evicted, so a flood of names
// resets no count; two keys that collide share one limit. A quota.Limiter does not fit, because
// a flood would leave all other accounts with a single limit.
type Limiter struct {
	seed maphash.Seed

	mu                sync.Mutex
	accounts, sources [limiterSlots]time.Time // when all counted attempts have expired
}

// NewLimiter returns a limiter that has counted nothing.
func NewLimiter() *Limiter { return &Limiter{seed: maphash.MakeSeed()} }

// Begin counts an attempt before it is made, or returns an error of kind Throttled and counts
// nothing. Calling refund takes back this attempt, but no earlier one.
func (l *Limiter) Begin(source netip.Addr, provider, user string, now time.Time) (refund func(), err error) {
	source = source.Unmap()
	if source.Is6() {
		// One client can usually choose any address in its /64.
		source = netip.PrefixFrom(source, 64).Masked().Addr()
	}
	account := &l.accounts[maphash.String(l.seed, provider+"\x00"+accountKey(user))%limiterSlots]
	address := &l.sources[maphash.Comparable(l.seed, source)%limiterSlots]

	l.mu.Lock()
	defer l.mu.Unlock()

	// Each attempt adds one interval of debt, which passing time pays off.
	accountDebt := max(account.Sub(now), 0) + accountInterval
	addressDebt := max(address.Sub(now), 0) + sourceInterval
	wait := max(accountDebt-accountBurst*accountInterval, addressDebt-sourceBurst*sourceInterval)
	if wait > 0 {
		wait = (wait + time.Second - 1).Truncate(time.Second)
		return nil, fleet.Errorf(fleet.Throttled, "too many failed logins").WithHint("try again in %s", wait).RetryIn(wait)
	}

	*account = now.Add(accountDebt)
	*address = now.Add(addressDebt)
	return sync.OnceFunc(func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		*account = account.Add(-accountInterval)
		*address = address.Add(-sourceInterval)
	}), nil
}

// accountKey is the same for all spellings of a user name, with or without a domain.
func accountKey(user string) string {
	user = norm.NFKD.String(user[:min(len(user), maxName)]) // a longer name is rejected anyway
	user = user[strings.LastIndexByte(user, '\\')+1:]
	user, _, _ = strings.Cut(user, "@")
	return fold(user)
}

// fold removes everything that a directory might ignore when comparing names: case, width,
// accents, spaces and punctuation. Different names can have the same result.
func fold(name string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsLetter(r) || unicode.IsDigit(r) {
			return r
		}
		return -1
	}, norm.NFKD.String(cases.Fold().String(norm.NFKD.String(name))))
}
