package gateway

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/fleet"
)

// A retryTest sends one request repeatedly, and records the ID of each run.
type retryTest struct {
	retries
	runs    []string
	invalid error // result of the access key check
}

// send takes a second to fail with an error of a kind, or to succeed if the kind is nil.
// With hangUp, the client leaves before that.
func (r *retryTest) send(invocation string, hangUp bool, failure *fleet.Kind) (string, error) {
	ctx, leave := context.WithCancel(context.Background())
	defer leave()
	result, err := r.do(ctx, "key", "request", invocation, func(context.Context) error { return r.invalid }, func(id string) ([]byte, error) {
		r.runs = append(r.runs, id)
		n := len(r.runs)
		if hangUp {
			leave()
		}
		if time.Sleep(time.Second); failure != nil {
			return nil, fleet.Errorf(*failure, "failed")
		}
		return fmt.Append(nil, "run ", n), nil
	})
	return string(result), err
}

func TestRetries(t *testing.T) {
	for name, c := range map[string]struct {
		first, second string // invocation IDs
		hangUp        bool
		failure       *fleet.Kind // of the first attempt
		pause         time.Duration
		want          string // the second result, or "" for an error
		changes       int    // distinct IDs
	}{
		"a retry":                          {"a", "a", false, nil, 0, "run 1", 1},
		"a late retry":                     {"a", "a", false, nil, keepAttempts - time.Minute, "run 1", 1},
		"another invocation":               {"a", "b", true, nil, 0, "run 2", 2},
		"after an unknown outcome":         {"a", "a", false, new(fleet.Unknown), 0, "run 2", 1},
		"late, after an unknown outcome":   {"a", "a", false, new(fleet.Unknown), repeatWithin, "", 1},
		"late, after throttling":           {"a", "a", false, new(fleet.Throttled), repeatWithin, "run 2", 1},
		"no ID, after a response":          {"", "", false, nil, 0, "run 2", 2},
		"no ID, after a lost response":     {"", "", true, nil, 0, "run 1", 1},
		"no ID, long after that":           {"", "", true, nil, repeatWithin, "run 2", 2},
		"no ID, after an unknown outcome":  {"", "", false, new(fleet.NoQuorum), 0, "run 2", 1},
		"no ID, after a definitive answer": {"", "", false, new(fleet.Denied), 0, "run 2", 2},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := new(retryTest)
			r.send(c.first, c.hangUp, c.failure)
			time.Sleep(c.pause)
			got, err := r.send(c.second, false, nil)
			if changes := len(slices.Compact(r.runs)); got != c.want || (err != nil) != (c.want == "") || changes != c.changes {
				t.Errorf("%s: got %q, %v and %d changes; want %q and %d", name, got, err, changes, c.want, c.changes)
			}
		})
	}
}

func TestRetryWaitsForTheFirstAttempt(t *testing.T) {
	for _, invocation := range []string{"a", ""} {
		synctest.Test(t, func(t *testing.T) {
			r := new(retryTest)
			var first sync.WaitGroup
			first.Go(func() { r.send(invocation, true, nil) })
			synctest.Wait()
			if got, err := r.send(invocation, false, nil); got != "run 1" || err != nil {
				t.Errorf("got %q, %v", got, err)
			}
			first.Wait()
		})
	}
}

func TestRetryChecksTheKey(t *testing.T) {
	for _, invocation := range []string{"a", ""} {
		synctest.Test(t, func(t *testing.T) {
			r := new(retryTest)
			r.send(invocation, true, nil)
			r.invalid = fleet.Errorf(fleet.Unavailable, "no voter")
			if got, err := r.send(invocation, false, nil); got != "" || err == nil {
				t.Errorf("with a failed check: got %q, %v", got, err)
			}
			r.invalid = nil
			if got, err := r.send(invocation, false, nil); got != "run 1" || err != nil {
				t.Errorf("afterwards: got %q, %v", got, err)
			}
		})
	}
}

func TestRetriesAreBounded(t *testing.T) {
	for _, size := range []int{1, 1 << 20} {
		r, result := new(retries), make([]byte, size)
		for i := range maxAttempts + 10 {
			r.do(t.Context(), "key", "request", fmt.Sprint(i), nil, func(string) ([]byte, error) { return result, nil })
		}
		if want := min(maxAttempts, maxAttemptsBytes/size+1); len(r.byKey) != want || len(r.oldest) != want || r.bytes != want*size {
			t.Errorf("%d attempts of %d bytes are kept, want %d", len(r.byKey), r.bytes, want)
		}
	}
}

func TestDeniedChangesDoNotEvictResults(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := new(retryTest)
		first, _ := r.send("a", false, nil)

		for i := range maxAttempts {
			deny := func(string) ([]byte, error) { return nil, fleet.Errorf(fleet.Denied, "denied") }
			if _, err := r.do(t.Context(), "revoked", "request", fmt.Sprint(i), nil, deny); err == nil {
				t.Fatal("the change was not denied")
			}
		}

		if again, _ := r.send("a", false, nil); again != first {
			t.Errorf("the retry got %q, want %q", again, first)
		}
	})
}
