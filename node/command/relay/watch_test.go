package relay

import (
	"testing"
	"time"
)

// TestWatch checks a child's deadline after each kind of activity.
func TestWatch(t *testing.T) {
	start := time.Unix(1_790_000_000, 0)
	at := func(ms int) time.Time { return start.Add(time.Duration(ms) * time.Millisecond) }
	const accept = time.Second // so Quiet is 2.5 s, and the heartbeat timeout is 3.5 s
	type message struct{ at, fresh int }
	for _, tc := range []struct {
		name    string
		missing int
		got     []message
		due     int
		why     string
	}{
		{"nothing came", 3, nil, 1000, "did not accept the command in time"},
		{"accepted", 3, []message{{100, 0}}, 2600, "did not reach its remaining targets in time"},
		{"beats alone do not help", 3, []message{{100, 0}, {1100, 0}, {2100, 0}}, 2600, "did not reach its remaining targets in time"},
		{"news do", 3, []message{{100, 0}, {1100, 1}, {2100, 1}}, 4600, "did not reach its remaining targets in time"},
		{"not for ever", 9, []message{{100, 0}, {2100, 1}, {4100, 1}, {6100, 1}, {7500, 1}}, 7600, "did not reach its remaining targets in time"},
		{"nothing is missing", 3, []message{{100, 0}, {1100, 3}}, 4600, "stopped responding"},
		{"and beats keep it", 3, []message{{100, 0}, {1100, 3}, {9100, 0}}, 12600, "stopped responding"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			w := &watch{accept: accept, opened: start, missing: tc.missing}
			for _, m := range tc.got {
				w.recordMessage(at(m.at), m.fresh)
			}
			due, why := w.nextDeadline()
			if !due.Equal(at(tc.due)) || why != tc.why {
				t.Errorf("given up after %s because it %s, want after %d ms because it %s", due.Sub(start), why, tc.due, tc.why)
			}
		})
	}
}

// The accept timeout tracks observed latency, grows after timeouts, and stays within its limits.
func TestPace(t *testing.T) {
	p := &Pace{}
	if got := p.Accept(); got != time.Second {
		t.Errorf("at first %s", got)
	}
	for range 100 {
		p.Observe(time.Millisecond)
	}
	if got := p.Accept(); got != minAccept {
		t.Errorf("with fast children %s, want %s", got, minAccept)
	}
	before := p.Accept()
	for range 5 {
		p.Observe(400 * time.Millisecond)
	}
	if got := p.Accept(); got <= before || got > 3*400*time.Millisecond+100*time.Millisecond {
		t.Errorf("with slow children %s", got)
	}
	now := time.Unix(1_790_000_000, 0)
	began := now
	once := func() time.Duration {
		p := &Pace{}
		for range 20 { // concurrent timeouts
			p.Missed(began, now.Add(time.Second))
		}
		return p.Accept()
	}()
	if want := 3*2*firstEstimate + 100*time.Millisecond; once != want {
		t.Errorf("with 20 children given up at once %s, want %s", once, want)
	}
	for i := range 20 { // consecutive timeouts
		p.Missed(now.Add(time.Duration(i)*time.Minute), now.Add(time.Duration(i)*time.Minute+time.Second))
	}
	if got := p.Accept(); got != maxAccept {
		t.Errorf("with children that are given up %s, want %s", got, maxAccept)
	}
}
