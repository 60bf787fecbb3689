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
	accountBurst    = 5
	accountInterval = time.Minute

	sourceBurst    = 60
	sourceInterval = 5 * time.Second

	limiterSlots = 1 << 16
)

// Limiter limits failed logins for each account and each source address. It is safe for concurrent use.
//
// Each of them is allowed a burst of attempts, and then one per interval. This is tracked as a debt
// of time: an attempt adds one interval, passing time pays it off, and the debt may not exceed
// burst * interval. For example, five failures at noon put an account in debt until 12:05, and it
// gets its next attempt at 12:01.
//
// Accounts and addresses are hashed into fixed tables with a secret seed, and two that collide share
// one limit. Nothing is evicted, so an attacker cannot reset a count by trying many other names. A
// quota.Limiter does not fit: once those names had filled it, all other accounts would share one limit.
type Limiter struct {
	seed maphash.Seed

	mu                sync.Mutex
	accounts, sources [limiterSlots]time.Time // when each slot's debt is paid off
}

// NewLimiter returns a limiter that has counted nothing.
func NewLimiter() *Limiter { return &Limiter{seed: maphash.MakeSeed()} }

// Begin counts an attempt before it is made, or returns an error of kind Throttled and counts
// nothing. Call refund if the password was correct or was never tried. That takes back this
// attempt, but no earlier one.
func (l *Limiter) Begin(source netip.Addr, provider, user string, now time.Time) (refund func(), err error) {
	source = source.Unmap()
	if source.Is6() {
		// One client can usually choose any address in its /64.
		source = netip.PrefixFrom(source, 64).Masked().Addr()
	}
	accountSlot := maphash.String(l.seed, provider+"\x00"+accountKey(user)) % limiterSlots
	sourceSlot := maphash.Comparable(l.seed, source) % limiterSlots

	l.mu.Lock()
	defer l.mu.Unlock()

	// These are the debts that would result from allowing the attempt.
	accountDebt := max(l.accounts[accountSlot].Sub(now), 0) + accountInterval
	sourceDebt := max(l.sources[sourceSlot].Sub(now), 0) + sourceInterval

	accountExcess := accountDebt - accountBurst*accountInterval
	sourceExcess := sourceDebt - sourceBurst*sourceInterval
	if wait := max(accountExcess, sourceExcess); wait > 0 {
		wait = (wait + time.Second - 1).Truncate(time.Second) // round up
		return nil, fleet.Errorf(fleet.Throttled, "too many failed logins").WithHint("try again in %s", wait).RetryIn(wait)
	}

	l.accounts[accountSlot] = now.Add(accountDebt)
	l.sources[sourceSlot] = now.Add(sourceDebt)
	return sync.OnceFunc(func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.accounts[accountSlot] = l.accounts[accountSlot].Add(-accountInterval)
		l.sources[sourceSlot] = l.sources[sourceSlot].Add(-sourceInterval)
	}), nil
}

// accountKey is the same for all spellings of a user name, with or without a domain. For example,
// CORP\Jane.Doe and jane.doe@example.com both become "janedoe".
func accountKey(user string) string {
	user = norm.NFKD.String(user[:min(len(user), maxName)]) // a longer name is rejected anyway
	user = user[strings.LastIndexByte(user, '\\')+1:]
	user, _, _ = strings.Cut(user, "@")
	return fold(user)
}

// fold removes everything that a directory might ignore when comparing names: case, width,
// accents, spaces and punctuation. Different names can have the same result.
func fold(name string) string {
	// NFKD separates accents from their letters, and replaces variants such as full-width letters.
	// It is applied twice, because case folding does not always keep text normalized.
	decomposed := norm.NFKD.String(name)
	caseless := norm.NFKD.String(cases.Fold().String(decomposed))

	return strings.Map(func(r rune) rune {
		if unicode.IsLetter(r) || unicode.IsDigit(r) {
			return r
		}
		return -1
	}, caseless)
}
