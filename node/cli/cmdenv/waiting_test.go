package cmdenv

import (
	"strings"
	"testing"
	"time"

	"fleet/node/operator/run"
)

func TestWaitLog(t *testing.T) {
	now := time.Date(2026, 7, 7, 12, 0, 0, 0, time.UTC)
	group := func(cause run.WaitCause, left time.Duration, names ...string) run.Awaited {
		return run.Awaited{Cause: cause, Count: len(names), Names: names, Until: now.Add(left)}
	}
	const (
		first   = "waiting for web[1-2]: running; until 12:30:00 at most (30m)\nwaiting for db1: queued behind other hosts\n"
		offline = "waiting for web2: no recent heartbeat; until 2026-07-09 12:00:00 at most (2d)\n"
		next    = "waiting for 2000 hosts: not finished yet\n"
	)

	for terminal, want := range map[bool]string{false: offline, true: first + offline + next} {
		var stderr strings.Builder
		log := &waitLog{env: &Env{Err: &stderr, ErrTTY: terminal}, now: func() time.Time { return now }}
		log.notify("a", []run.Awaited{group(run.CauseRunning, 30*time.Minute, "web1", "web2"), group(run.CauseQueued, 0, "db1")})
		for range 2 {
			log.notify("a", []run.Awaited{group(run.CauseOffline, 48*time.Hour, "web2"), group(run.CauseRunning, time.Hour, "db1")})
		}
		log.notify("b", []run.Awaited{{Cause: run.CauseUnfinished, Count: 2000}})

		if got := strings.ReplaceAll(stderr.String(), "\r\x1b[K", ""); got != want {
			t.Errorf("with a terminal: %v\ngot:\n%swant:\n%s", terminal, got, want)
		}
	}
}
