package enrollment

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/hedge"
	"fleet/node/lib/sleep"
	"fleet/node/transport"
)

// A joining host knows the addresses of some hosts, but not which of them can enroll it. It contacts
// them in random order, with overlapping attempts. A quorum member responds with a certificate, or
// with a refusal that ends the join. Any other host responds with the addresses of quorum members
// (a redirect), which are tried in the same way. Each of these methods calls the next:
//
//	askWithRetry  repeats the search while the voters are busy
//	ask           makes one search, and combines its failures into one error
//	askAny        races a list of addresses
//	askAt         tries one address, and passes a redirect back to askAny
//	askOne        makes one connection (see joinexchange.go)

const (
	joinTimeout = 15 * time.Second // per address
	joinStagger = 2 * time.Second  // delay before also trying the next address
	maxRounds   = 3                // limit on redirects by hosts outside the quorum
	maxTried    = 16               // limit on addresses tried
	// maxRedirects limits the addresses accepted from one redirect.
	maxRedirects = 8

	// When hundreds of hosts join at once, the quorum rejects some as busy. They retry for up to busyFor.
	busyFor        = 2 * time.Minute
	minBusyBackoff = 500 * time.Millisecond // initial backoff; every delay gets ±50% jitter
	maxBusyBackoff = 8 * time.Second
)

// joiner finds a quorum member and sends it a join or rejoin request.
type joiner struct {
	dial   transport.DialFunc // nil uses the default dialer
	now    func() time.Time
	root   fleet.Digest        // hash of the fleet's root key
	floor  identity.TrustFloor // the oldest trust.json that the join token accepts
	key    identity.PrivateKey
	hello  func(peer identity.Peer) (hello, error) // builds the request for a quorum member
	onSlow func(addr string)                       // optional; see JoinOptions.OnSlow

	mu       sync.Mutex      // guards the fields below
	tried    map[string]bool // addresses already contacted
	notSlow  map[string]bool // addresses not to report as slow: they responded, or were already reported
	failures []error
}

// quorumReply is a quorum member's response.
type quorumReply struct {
	addr    string // the address that responded
	peer    identity.Peer
	answer  *answer
	refusal error         // a final rejection; only answer.Trust is valid then
	offset  time.Duration // the fleet's clock minus this host's
}

// errBusy means that a host closed the connection, as it does at its connection limit.
var errBusy error = fleet.Errorf(fleet.Unavailable, "the host closed the connection: it is busy or shutting down").
	WithHint("run the same command again in a few minutes")

// askWithRetry calls ask, and retries with backoff once a host has been busy. From then on it
// also retries if the voters are unreachable, since one may be restarting.
// onBusy, if not nil, is called before the first retry.
func (j *joiner) askWithRetry(ctx context.Context, addresses []string, onBusy func()) (*quorumReply, error) {
	until := time.Now().Add(busyFor)
	wasBusy := false
	backoff := sleep.Backoff{First: minBusyBackoff, Max: maxBusyBackoff}
	for retries := 0; ; retries++ {
		reply, err := j.ask(ctx, addresses)
		wasBusy = wasBusy || errors.Is(err, errBusy)
		if !wasBusy || !isTransient(reply, err) {
			return reply, err
		}
		left := time.Until(until)
		if left <= 0 || ctx.Err() != nil {
			return reply, err
		}

		if retries == 0 && onBusy != nil {
			onBusy()
		}
		jittered := time.Duration(float64(backoff.Next()) * (0.5 + rand.Float64()))
		if !sleep.For(ctx, min(left, jittered)) {
			return &quorumReply{}, errInterrupted(ctx)
		}

		j.forgetAttempts()
	}
}

// forgetAttempts lets the next call of ask try every address again.
func (j *joiner) forgetAttempts() {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.tried = nil
	j.failures = nil
}

// isTransient reports whether a retry could succeed.
func isTransient(reply *quorumReply, err error) bool {
	if reply.refusal != nil {
		return false
	}
	kind := fleet.KindOf(err)
	return kind == fleet.Unavailable || kind == fleet.NoQuorum
}

func errInterrupted(ctx context.Context) error {
	return fmt.Errorf("contact the voters: %w", context.Cause(ctx))
}

// ask tries the addresses and any redirects in random order until a quorum member responds.
// Attempts overlap, which is safe because requests with the same key are idempotent.
// The reply is never nil: if no member responded, it is empty.
func (j *joiner) ask(ctx context.Context, addresses []string) (*quorumReply, error) {
	reply := j.askAny(ctx, addresses, maxRounds)
	switch {
	case reply != nil:
		return reply, reply.refusal
	case ctx.Err() != nil:
		return &quorumReply{}, errInterrupted(ctx)
	}

	j.mu.Lock()
	defer j.mu.Unlock()
	return &quorumReply{}, combineJoinFailures(j.failures)
}

// askAny returns the first reply obtained through any of the addresses, or nil.
// Each level of redirects uses up one of the rounds.
func (j *joiner) askAny(ctx context.Context, addresses []string, rounds int) *quorumReply {
	if rounds == 0 {
		return nil
	}

	addrs := append([]string(nil), addresses...)
	rand.Shuffle(len(addrs), func(i, k int) { addrs[i], addrs[k] = addrs[k], addrs[i] })

	// The error is not needed, because askAt records each failure in j.failures.
	reply, _ := hedge.First(ctx, len(addrs), joinStagger, func(ctx context.Context, i int, _ func()) (*quorumReply, error) {
		if i > 0 { // the previous address has failed, or has not responded within joinStagger
			j.reportSlow(addrs[i-1])
		}
		if reply := j.askAt(ctx, addrs[i], rounds); reply != nil {
			return reply, nil
		}
		return nil, errors.New("no response")
	})
	return reply
}

// askAt tries one address and follows its redirects.
func (j *joiner) askAt(ctx context.Context, addr string, rounds int) *quorumReply {
	if !j.markTried(addr) {
		return nil
	}

	reply, redirect, err := j.askOne(ctx, addr)
	switch {
	case reply != nil:
		return reply
	case err != nil && isOwnAddress(addr):
		j.noteFailure(addr, errItself(addr))
		return nil
	case err != nil:
		j.noteFailure(addr, err)
		return nil
	case ctx.Err() != nil:
		return nil
	}

	redirect = j.noteRedirect(addr, redirect)
	if len(redirect) == 0 {
		j.noteFailure(addr, errors.New("the host is not a voter and knows no other voter address"))
		return nil
	}
	return j.askAny(ctx, redirect, rounds-1)
}

// noteRedirect returns the valid, untried addresses of a redirect. If there are any, addr counts
// as having responded.
func (j *joiner) noteRedirect(addr string, redirect []string) []string {
	j.mu.Lock()
	defer j.mu.Unlock()
	redirect = slices.DeleteFunc(redirect, func(to string) bool { return j.tried[to] || identity.CheckAddress(to) != nil })
	if len(redirect) > 0 {
		j.notSlow[addr] = true
	}
	return redirect
}

// noteFailure records why an address did not work, for combineJoinFailures.
func (j *joiner) noteFailure(addr string, err error) {
	if !strings.Contains(err.Error(), addr) {
		err = fmt.Errorf("%s: %w", addr, err)
	}

	j.mu.Lock()
	defer j.mu.Unlock()
	j.failures = append(j.failures, err)
	if errors.Is(err, errBusy) {
		j.notSlow[addr] = true
	}
}

// isOwnAddress reports whether the IP address of an "ip:port" is one of OwnAddresses.
func isOwnAddress(addr string) bool {
	parsed, err := netip.ParseAddrPort(addr)
	return err == nil && slices.Contains(OwnAddresses(), parsed.Addr().Unmap())
}

// errItself returns the permanent error for a host that was directed to its own address.
func errItself(addr string) error {
	return fleet.Errorf(fleet.Conflict,
		"%s is this host's own address, which can happen when NAT gives every machine the same one", addr).
		WithHint("set a reachable address on the intended host (advertise: IP:PORT in its fleet.yaml), restart fleet there, and create a new join token")
}

// markTried records an attempt on addr. It returns false if addr was already tried or the
// limit is reached.
func (j *joiner) markTried(addr string) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.tried == nil {
		j.tried = map[string]bool{}
	}
	if j.notSlow == nil {
		j.notSlow = map[string]bool{}
	}

	if j.tried[addr] || len(j.tried) == maxTried {
		return false
	}
	j.tried[addr] = true
	return true
}

// reportSlow calls onSlow once for an address that has not responded yet.
func (j *joiner) reportSlow(addr string) {
	j.mu.Lock()
	report := j.onSlow != nil && !j.notSlow[addr]
	j.notSlow[addr] = true
	j.mu.Unlock()
	if report {
		j.onSlow(addr)
	}
}

// combineJoinFailures combines the failures of all addresses. The kind and hint come from the most
// informative one: an untrusted host, then no quorum, then an unreachable host. If every
// address was this host's own, the kind remains Conflict.
func combineJoinFailures(failures []error) error {
	all := errors.Join(failures...)
	e := fleet.Errorf(fleet.Unavailable, "no voter responded: %w", all)
	hint := fleet.HintOf(all)

	notConflict := func(err error) bool { return fleet.KindOf(err) != fleet.Conflict }
	if len(failures) > 0 && !slices.ContainsFunc(failures, notConflict) {
		e.Kind = fleet.Conflict
	}

	// The last match wins, so the kinds are in ascending order of priority.
	for _, kind := range []fleet.Kind{fleet.NoQuorum, fleet.Expired, fleet.Unauthenticated} {
		for _, err := range failures {
			if fleet.KindOf(err) == kind {
				e.Kind = kind
				hint = fleet.HintOf(err)
			}
		}
	}
	return e.WithHint("%s", cmp.Or(hint, "check that these hosts are running and that this host can reach their TCP port"))
}
