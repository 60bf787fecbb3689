package client

import (
	"context"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/fleet"
)

type transportFunc func(*http.Request) (*http.Response, error)

func (f transportFunc) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

func TestIdleTimeoutExcludesCallback(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		// The voter sends one event, and then nothing.
		c := InProcess(transportFunc(func(r *http.Request) (*http.Response, error) {
			silence, w := io.Pipe()
			context.AfterFunc(r.Context(), func() { w.Close() })
			body := io.MultiReader(strings.NewReader("event: event\ndata: {}\n\n"), silence)
			return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(body)}, nil
		}))

		start := time.Now()
		_, err := c.readWatchStream(t.Context(), nil, func(fleet.WatchEvent) error {
			time.Sleep(time.Minute)
			return nil
		})
		if took, want := time.Since(start), time.Minute+streamIdleTimeout; took != want {
			t.Errorf("the stream ended after %s (%v), want %s", took, err, want)
		}
	})
}
