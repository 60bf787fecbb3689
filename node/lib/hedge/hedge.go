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
	type outcome struct {
		i      int
		answer T
		err    error
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	var none T
	errs := make([]error, n)
	outcomes := make(chan outcome)
	begun := make(chan int)
	timer := time.NewTimer(delay)
	defer timer.Stop()

	var (
		asked     int // attempts started
		pending   int // attempts that have not returned
		answering int // pending attempts whose response has started to arrive
	)
	next := func() {
		if asked == n || ctx.Err() != nil {
			return
		}
		i := asked
		asked++
		pending++
		timer.Reset(delay)
		go func() {
			answer, err := ask(ctx, i, func() {
				select {
				case begun <- i:
				case <-ctx.Done():
				}
			})
			outcomes <- outcome{i, answer, err}
		}()
	}

	begins := make([]bool, n)
	won := false
	answer := none
	next()
	for pending > 0 {
		select {
		case i := <-begun:
			if !begins[i] {
				begins[i] = true
				answering++
			}
		case <-timer.C:
			if answering == 0 && !won {
				next()
			}
		case o := <-outcomes:
			pending--
			if begins[o.i] {
				answering--
			}
			switch {
			case won: // only waiting for the canceled attempts
			case o.err == nil:
				won = true
				answer = o.answer
				cancel()
			default:
				errs[o.i] = o.err
				if answering == 0 {
					next()
				}
			}
		}
	}

	if won {
		return answer, nil
	}
	return none, errs
}
