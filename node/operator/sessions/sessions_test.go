package sessions

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestFirstWay(t *testing.T) {
	silent := func(ctx context.Context) (string, error) { // a firewall that does not say so
		select {
		case <-time.After(10 * time.Second):
			return "", errors.New("timeout")
		case <-ctx.Done():
			return "", context.Cause(ctx)
		}
	}
	for _, c := range []struct {
		name        string
		direct      bool
		opens       time.Duration // when the quorum finds the host again
		heard       bool
		want        string
		least, most time.Duration
	}{
		{"the host itself", true, 0, true, "direct", 0, 0},
		{"a direct dial that hangs keeps nobody waiting", false, 0, true, "quorum", directPatience, directPatience},
		{"a port that was closed just now", false, 5 * time.Second, true, "quorum", 5 * time.Second, 15 * time.Second},
		{"a host that is off", false, time.Hour, false, "", 10 * time.Second, 11 * time.Second},
		{"a host that is heard and never reached", false, time.Hour, true, "", sessionDelivery, sessionDelivery},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), sessionDelivery)
				defer cancel()
				began := time.Now()
				got, err := firstWay(ctx, 2, func(ctx context.Context, i int) (string, error) {
					switch {
					case i == 0 && c.direct:
						return "direct", nil
					case i == 1 && time.Since(began) >= c.opens:
						return "quorum", nil
					}
					return silent(ctx)
				}, func(context.Context) bool { return c.heard })
				if got != c.want || (err == nil) != (c.want != "") {
					t.Errorf("%q, %v; want %q", got, err, c.want)
				}
				if took := time.Since(began); took < c.least || took > c.most {
					t.Errorf("it took %s, want %s to %s", took, c.least, c.most)
				}
			})
		})
	}
}
