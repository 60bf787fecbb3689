package session

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"fleet/node/protocol/sessionwire"
)

const (
	// warning is how long before a session's end the user is warned. It is capped at a quarter of
	// the limit.
	warning = time.Minute

	// dismissGrace is how long a session continues after it is dismissed.
	dismissGrace = time.Minute

	// The interval between keepalive requests, and the time that a client has to reply.
	keepaliveEvery, keepaliveTimeout = 30 * time.Second, time.Minute
)

// resetIdleTimer resets the idle timer.
func (s *session) resetIdleTimer() { s.last.Store(int64(time.Since(s.began))) }

// watchLimits warns the user before a limit, and returns the cause when the limit is reached. It
// returns nil if ctx or the session ends first.
func (s *session) watchLimits(ctx context.Context, ended <-chan struct{}) error {
	timer := time.NewTimer(0)
	defer timer.Stop()

	dismissed := s.Dismissed
	var warned time.Time // the deadline that the user was last warned about
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-ended:
			return nil
		case <-s.login.Done():
			return endError{errors.New("its login process was killed on the host"), sessionwire.LoginLost}
		case <-dismissed:
			dismissed = nil // a closed channel would be selected again
			s.dismissedAt = time.Now()
		case text := <-s.Warnings:
			s.broadcast(func(c *channel) { c.warn(text) })
		case <-timer.C:
		}

		end, before, why := s.currentDeadline()
		switch left := time.Until(end); {
		case end.IsZero():
			continue // no limit
		case left <= 0:
			return why
		case left <= before && !warned.Equal(end):
			warned = end
			text := fmt.Sprintf("this session ends in %s: %s", left.Round(time.Second), why)
			s.broadcast(func(c *channel) { c.notify(text) })
			timer.Reset(time.Until(end))
		case left <= before:
			timer.Reset(left)
		default:
			timer.Reset(left - before)
		}
	}
}

// currentDeadline returns the session's current deadline, how long before it to warn, and its cause. A
// zero time means no deadline.
func (s *session) currentDeadline() (end time.Time, before time.Duration, why error) {
	isEarliest := func(t time.Time) bool { return end.IsZero() || t.Before(end) }

	if s.Idle > 0 {
		last := s.began.Add(time.Duration(s.last.Load()))
		if s.hasBatchCommand() {
			last = time.Now()
		}
		end = last.Add(s.Idle)
		before = min(warning, s.Idle/4)
		why = endError{errors.New("the idle timeout is " + formatShortDuration(s.Idle)), sessionwire.IdleTimeout}
	}

	if limit := s.began.Add(s.MaxDuration); s.MaxDuration > 0 && isEarliest(limit) {
		end = limit
		before = min(warning, s.MaxDuration/4)
		why = endError{errors.New("the time limit is " + formatShortDuration(s.MaxDuration)), sessionwire.TimeLimit}
	}

	if limit := s.dismissedAt.Add(dismissGrace); !s.dismissedAt.IsZero() && isEarliest(limit) {
		end = limit
		before = dismissGrace
		why = endError{errors.New("this host is about to reboot, or to restart its agent"), sessionwire.AgentStopped}
	}
	return end, before, why
}

// formatShortDuration formats a duration without trailing zero units: 30m instead of 30m0s.
func formatShortDuration(d time.Duration) string {
	s := d.String()
	if strings.HasSuffix(s, "m0s") {
		s = s[:len(s)-2]
	}
	if strings.HasSuffix(s, "h0m") {
		s = s[:len(s)-2]
	}
	return s
}

// hasBatchCommand reports whether a command is running without a terminal. Such a command
// exits by itself, and is not idle just because it has no output.
func (s *session) hasBatchCommand() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range s.channels {
		if c.terminal == nil {
			return true
		}
	}
	return false
}

// keepAlive disconnects an unresponsive client, and keeps an idle connection open through firewalls.
func (s *session) keepAlive() {
	tick := time.NewTicker(keepaliveEvery)
	defer tick.Stop()
	for {
		select {
		case <-s.ctx.Done():
			return
		case <-tick.C:
		}

		late := time.AfterFunc(keepaliveTimeout, func() {
			s.setResult(Result{Ending: sessionwire.Disconnected, Code: -1})
			_ = s.conn.Close()
		})
		_, _, err := s.conn.SendRequest("keepalive@openssh.com", true, nil)
		late.Stop()
		if err != nil {
			return
		}
	}
}
