package lifecycle

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"
)

// TestComponentFailureStopsHost checks that a failed component stops the others and becomes
// the host's error, and that a hung component cannot block shutdown.
func TestComponentFailureStopsHost(t *testing.T) {
	for _, tc := range []struct {
		name  string
		hangs time.Duration
		want  time.Duration
	}{
		{"all end", time.Second, time.Second},
		{"one hangs", time.Hour, time.Minute},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l, broken := New(slog.New(slog.DiscardHandler)), errors.New("broken")
				go l.Finish(time.Minute, func() {})
				l.Run("slow", func(ctx context.Context) error {
					<-ctx.Done()
					time.Sleep(tc.hangs)
					return ctx.Err()
				})
				began := time.Now()
				l.Run("bad", func(context.Context) error { return broken })
				<-l.Done()
				if took := time.Since(began); took != tc.want {
					t.Errorf("it ended after %s, want %s", took, tc.want)
				}
				if err := l.Err(); !errors.Is(err, broken) {
					t.Errorf("it ended with %v", err)
				}
				if l.Run("late", func(context.Context) error { return nil }) {
					t.Error("a part was started after the end")
				}
				time.Sleep(tc.hangs) // synctest requires the hung goroutine to exit
			})
		})
	}
}

// TestGracefulStop checks that a graceful shutdown is not an error.
func TestGracefulStop(t *testing.T) {
	l := New(slog.New(slog.DiscardHandler))
	l.End(ErrStopped)
	l.Finish(time.Minute, func() {})
	if err := l.Err(); err != nil {
		t.Errorf("a host that was stopped says %v", err)
	}
}
