package clusterview

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/fleet"
	"fleet/node/peer/presence"
)

func TestPagesOfAHostListSharePresence(t *testing.T) {
	cancelled, cancel := context.WithCancel(t.Context())
	cancel()
	var l cache
	start := time.Now()
	for _, step := range []struct {
		name, token string
		ctx         context.Context
		at, want    time.Duration // when the page is requested, and when its heartbeats were fetched
	}{
		{"a list from another voter continues", "next", t.Context(), 0, 0},
		{"a first page", "", t.Context(), 1, 1},
		{"its next page", "next", t.Context(), 2, 1},
		{"a cancelled request", "", cancelled, 3, 3},
		{"a page after it", "next", t.Context(), 4, 1},
		{"an older request that ends late", "", t.Context(), 0, 0},
		{"a page after that", "next", t.Context(), 5, 1},
		{"a late page", "next", t.Context(), time.Minute, time.Minute},
		{"the clock was set back", "next", t.Context(), time.Second, time.Second},
	} {
		now := start.Add(step.at)
		s, err := l.forPage(step.ctx, step.token, now, func(context.Context) (*View, error) { return &View{Now: now}, nil })
		if err != nil {
			t.Fatal(err)
		}
		if got := s.Now.Sub(start); got != step.want {
			t.Errorf("%s: presence from %s, want %s", step.name, got, step.want)
		}
	}
}

func TestQueriesSharePresenceOnlyInALargeFleet(t *testing.T) {
	for hosts, want := range map[int]int{MaxNodesPage: 3, MaxNodesPage + 1: 2} {
		seen := map[fleet.NodeID]presence.Seen{}
		for i := range hosts {
			seen[fleet.NodeID(strconv.Itoa(i))] = presence.Seen{}
		}
		var l cache
		rounds := 0
		for _, at := range []time.Duration{0, maxListingAge, maxListingAge + 1} {
			now := time.Unix(0, 0).Add(at)
			if _, err := l.forInventory(t.Context(), now, func(context.Context) (*View, error) { rounds++; return &View{Now: now, Seen: seen}, nil }); err != nil {
				t.Fatal(err)
			}
		}
		if rounds != want {
			t.Errorf("%d hosts: %d rounds, want %d", hosts, rounds, want)
		}
	}
}

func TestConcurrentRequestsShareAFetch(t *testing.T) {
	for want, failure := range map[int64]error{1: nil, 5: errors.New("no quorum")} {
		synctest.Test(t, func(t *testing.T) {
			l, began := cache{newest: new(View)}, time.Now()
			var fetches atomic.Int64
			var requests sync.WaitGroup
			for range 5 {
				requests.Go(func() {
					_, err := l.forPage(t.Context(), "next", began, func(context.Context) (*View, error) {
						fetches.Add(1)
						time.Sleep(time.Second)
						return &View{Now: began}, failure
					})
					if !errors.Is(err, failure) {
						t.Errorf("got the error %v, want %v", err, failure)
					}
				})
			}
			if requests.Wait(); fetches.Load() != want || time.Since(began) > 2*time.Second {
				t.Errorf("with the error %v: %d fetches in %s, want %d in at most 2s", failure, fetches.Load(), time.Since(began), want)
			}
		})
	}
}
