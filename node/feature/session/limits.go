package session

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"
)

const (
	// warning is how long before its end the user of a session reads of it; at most
	// a quarter of the limit.
	warning = time.Minute

	// leaveIn is how long a session goes on that was dismissed.
	leaveIn = time.Minute

	// aliveEvery is how often a client is asked whether it is there, and
	// alivePatience how long it may take to say so.
	aliveEvery, alivePatience = 30 * time.Second, time.Minute
)

// active notes that a byte went either way.
func (s *session) active() { s.last.Store(int64(time.Since(s.began))) }

// watch warns the user before a limit, and returns the reason when it has been
// reached; nil when ctx or the session ended before.
func (s *session) watch(ctx context.Context, ended <-chan struct{}) error {
	timer := time.NewTimer(0)
	defer timer.Stop()
	dismissed := s.Dismissed
	var warned time.Time // of the end at that time
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-ended:
			return nil
		case <-s.login.Done():
			return endError{errors.New("its login process was killed on the host"), LoginLost}
		case <-dismissed:
			dismissed, s.leaves = nil, time.Now()
		case <-timer.C:
		}
		end, before, why := s.end()
		switch left := time.Until(end); {
		case end.IsZero():
			continue // for ever
		case left <= 0:
			return why
		case left <= before && !warned.Equal(end):
			warned = end
			s.tell(func(c *channel) { c.say(fmt.Sprintf("this session ends in %s: %s", left.Round(time.Second), why)) })
			timer.Reset(time.Until(end))
		case left <= before:
			timer.Reset(left)
		default:
			timer.Reset(left - before)
		}
	}
}

// end is when a session ends as it stands, how long before that its user is warned,
// and why it ends; a zero time is never.
func (s *session) end() (end time.Time, before time.Duration, why error) {
	if s.Idle > 0 {
		last := s.began.Add(time.Duration(s.last.Load()))
		if s.works() {
			last = time.Now()
		}
		end, before, why = last.Add(s.Idle), min(warning, s.Idle/4), endError{errors.New("the idle timeout is " + short(s.Idle)), IdleTimeout}
	}
	if whole := s.began.Add(s.Whole); s.Whole > 0 && (end.IsZero() || whole.Before(end)) {
		end, before, why = whole, min(warning, s.Whole/4), endError{errors.New("the time limit is " + short(s.Whole)), TimeLimit}
	}
	if leave := s.leaves.Add(leaveIn); !s.leaves.IsZero() && (end.IsZero() || leave.Before(end)) {
		end, before, why = leave, leaveIn, endError{errors.New("the agent on this host is restarting"), AgentStopped}
	}
	return end, before, why
}

// short is 30m for 30m0s.
func short(d time.Duration) string {
	s := d.String()
	if strings.HasSuffix(s, "m0s") {
		s = s[:len(s)-2]
	}
	if strings.HasSuffix(s, "h0m") {
		s = s[:len(s)-2]
	}
	return s
}

// works reports whether a command runs without a terminal: it may be silent, and it
// ends by itself.
func (s *session) works() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range s.channels {
		if c.terminal == nil {
			return true
		}
	}
	return false
}

// keepAlive closes the connection of a client that is there no more, and keeps that
// of another open on its way.
func (s *session) keepAlive() {
	tick := time.NewTicker(aliveEvery)
	defer tick.Stop()
	for {
		select {
		case <-s.ctx.Done():
			return
		case <-tick.C:
		}
		late := time.AfterFunc(alivePatience, func() {
			s.setResult(Result{Ending: Disconnected, Code: -1})
			_ = s.conn.Close()
		})
		_, _, err := s.conn.SendRequest("keepalive@openssh.com", true, nil)
		late.Stop()
		if err != nil {
			return
		}
	}
}
