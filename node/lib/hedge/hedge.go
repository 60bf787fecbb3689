// Package hedge sends hedged requests to equivalent hosts. The next attempt starts when the
// previous one fails or a delay passes, and earlier attempts keep running, as in Happy
// Eyeballs (RFC 8305).
package hedge

import (
	"context"
	"time"
)

// First calls ask for 0 to n-1 and returns the first successful result. It cancels the other
// attempts and waits for them. If all fail, it returns their errors by index, with nil for
// attempts that never started because ctx was done.
//
// ask may call answering when a response starts to arrive. No further attempt then starts
// unless that one fails.
func First[T any](ctx context.Context, n int, delay time.Duration,
	ask func(ctx context.Context, i int, answering func()) (T, error)) (T, []error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	r := &race[T]{
		ask:      ask,
		attempts: n,
		delay:    delay,
		timer:    time.NewTimer(delay),
		begun:    make(chan int),
		outcomes: make(chan outcome[T]),
	}
	defer r.timer.Stop()

	errs := make([]error, n)
	hasBegun := make([]bool, n)
	r.startNext(ctx)
	for r.pending > 0 {
		select {
		case i := <-r.begun:
			if !hasBegun[i] {
				hasBegun[i] = true
				r.answering++
			}
		case <-r.timer.C:
			r.startNext(ctx)
		case o := <-r.outcomes:
			r.pending--
			if hasBegun[o.attempt] {
				r.answering--
			}
			if o.err == nil {
				cancel()
				r.wait()
				return o.answer, nil
			}
			errs[o.attempt] = o.err
			r.startNext(ctx)
		}
	}

	var none T
	return none, errs
}

// A race is the state of one call of First.
type race[T any] struct {
	ask      func(ctx context.Context, i int, answering func()) (T, error)
	attempts int
	delay    time.Duration
	timer    *time.Timer // fires when the next attempt is due

	begun    chan int // receives each attempt whose response starts to arrive
	outcomes chan outcome[T]

	started   int
	pending   int // attempts that have not returned
	answering int // pending attempts whose response has started to arrive
}

type outcome[T any] struct {
	attempt int
	answer  T
	err     error
}

// startNext starts another attempt, unless a response is arriving, none is left, or ctx is done.
func (r *race[T]) startNext(ctx context.Context) {
	if r.answering > 0 || r.started == r.attempts || ctx.Err() != nil {
		return
	}
	go r.try(ctx, r.started)
	r.started++
	r.pending++
	r.timer.Reset(r.delay)
}

func (r *race[T]) try(ctx context.Context, attempt int) {
	answering := func() {
		select {
		case r.begun <- attempt:
		case <-ctx.Done():
		}
	}
	answer, err := r.ask(ctx, attempt, answering)
	r.outcomes <- outcome[T]{attempt: attempt, answer: answer, err: err}
}

// wait discards the outcomes of the pending attempts, which must have been canceled.
func (r *race[T]) wait() {
	for range r.pending {
		<-r.outcomes
	}
}
