package gateway

import (
	"context"
	"crypto/rand"
	"net/http"
	"slices"
	"sync"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/lib/awsjson"
)

const (
	// repeatWithin is how long the fleet itself recognizes a repeated change, less a margin.
	repeatWithin = client.ProofValid - time.Minute

	keepAttempts     = time.Hour
	maxAttempts      = 10_000
	maxAttemptsBytes = 32 << 20
)

// retries gives an SDK's retry of a change the first attempt's result.
//
// An SDK repeats a request whose response it did not get, although the change may have been applied.
// Two things keep it from being applied twice. This table returns the stored result of an attempt
// that succeeded. If the outcome is unknown, the change runs again with the same request ID, which
// the fleet itself recognizes for repeatWithin.
//
// Current SDKs send the same invocation ID with each attempt; such a request is "identified". For
// others, an identical request is a retry only if the client left before the response, or got an
// error with an unknown outcome.
type retries struct {
	mu     sync.Mutex // guards the fields below, and the size and client of each attempt
	byKey  map[fleet.Digest]*attempt
	oldest []*attempt // the eviction queue, oldest first; it can have attempts that byKey has replaced
	bytes  int        // the total size of the attempts in oldest
}

// An attempt is one change with all its retries.
type attempt struct {
	key    fleet.Digest // of the invocation ID, the request and the access key
	id     string       // the request ID that the fleet sees
	began  time.Time
	client context.Context // context of the latest request
	size   int             // bytes of result that retries.bytes includes

	turn      chan struct{} // semaphore, held while the change runs; guards the fields below
	result    []byte
	uncertain bool // it failed, but may have been applied
}

// do runs a change, unless an earlier attempt succeeded. run gets the same ID each time.
// That ID does not depend on the access key, so the fleet recognizes a retry that reaches
// another "fleet aws" with the same credential. Results are kept by access key, and
// returned again only if check confirms that the key is still valid. request is the operation with
// its body, and invocation is the SDK's invocation ID, or "".
func (r *retries) do(
	ctx context.Context, keyID, request, invocation string, check func(context.Context) error, run func(id string) ([]byte, error),
) ([]byte, error) {
	identified := invocation != ""
	id := fleet.Sum([]byte(invocation + "\x00" + request)).String()
	a := r.claim(ctx, keyID, id, identified)

	// A retry can arrive while the first attempt is still running, so wait for that.
	select {
	case a.turn <- struct{}{}:
		defer func() { <-a.turn }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}

	if a.result != nil {
		if err := check(ctx); err != nil {
			return nil, err
		}
		r.finish(ctx, a, identified, nil)
		return a.result, nil
	}
	if a.uncertain && time.Since(a.began) > repeatWithin {
		return nil, awsjson.Invalidf("an earlier attempt at this request may have succeeded, and it is too late to repeat it safely").
			WithHint("check its effect, then send a new request")
	}

	result, err := run(a.id)
	a.record(result, err)
	r.finish(ctx, a, identified, err)
	return a.result, err
}

// record stores the outcome of running the change. The caller holds a.turn.
func (a *attempt) record(result []byte, err error) {
	if err == nil {
		a.result = result
		return
	}

	// A client error means that the change was rejected. A server error leaves its outcome open.
	code, _ := awserr.Describe(err)
	if awsjson.Status(code) >= http.StatusInternalServerError {
		a.uncertain = true
	}
}

// finish keeps an attempt if a retry may need it, and otherwise removes it. ctx and err belong to
// the request that has just ended. The caller holds a.turn.
func (r *retries) finish(ctx context.Context, a *attempt, identified bool, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.byKey[a.key] != a {
		return // it was removed or replaced in the meantime
	}

	var keep bool
	if identified {
		// A certain failure has nothing to repeat. Keeping it would let a key without any permission
		// push out the results of other keys.
		keep = err == nil || a.uncertain
	} else {
		// Once the client has learned the outcome, an identical request is a new change.
		clientLeft := ctx.Err() != nil
		keep = clientLeft || (err != nil && a.uncertain)
	}

	if keep {
		r.bytes += len(a.result) - a.size
		a.size = len(a.result)
		return
	}
	delete(r.byKey, a.key)
	r.oldest = slices.DeleteFunc(r.oldest, func(b *attempt) bool { return b == a })
	r.bytes -= a.size
}

// claim returns the attempt that a request retries, or a new one.
func (r *retries) claim(ctx context.Context, keyID, id string, identified bool) *attempt {
	key := fleet.Sum([]byte(id + keyID))
	r.mu.Lock()
	defer r.mu.Unlock()

	r.evict()
	if a := r.byKey[key]; a != nil {
		// Without an invocation ID, a request that is still in progress is a separate change. If it has
		// ended and finish has not removed it, its client never learned the outcome.
		abandoned := a.client.Err() != nil && time.Since(a.began) < repeatWithin
		if identified || abandoned {
			a.client = ctx
			return a
		}
	}

	a := &attempt{key: key, id: id, began: time.Now(), client: ctx, turn: make(chan struct{}, 1)}
	if !identified {
		// The same request can be sent twice on purpose, and the fleet must not take that for a retry.
		a.id = rand.Text()
	}
	if r.byKey == nil {
		r.byKey = map[fleet.Digest]*attempt{}
	}
	r.byKey[key] = a
	r.oldest = append(r.oldest, a)
	return a
}

// evict removes the oldest attempts until the rest are within the limits. The caller holds r.mu.
func (r *retries) evict() {
	for len(r.oldest) > 0 {
		a := r.oldest[0]
		full := len(r.oldest) >= maxAttempts || r.bytes > maxAttemptsBytes
		if !full && time.Since(a.began) <= keepAttempts {
			return
		}

		if r.byKey[a.key] == a {
			delete(r.byKey, a.key)
		}
		r.oldest[0] = nil // or the slice's array would keep the result in memory
		r.oldest = r.oldest[1:]
		r.bytes -= a.size
	}
}
